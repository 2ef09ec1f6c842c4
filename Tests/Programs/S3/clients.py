"""boto3, awscli, rclone and restic, each over HTTP and HTTPS; s3cmd beside a mount."""

import io
import os
import shutil
import sys
import urllib.request
from pathlib import Path

from digests import checksum
from stage import MIB, equal, noise, quick, run

SCHEMES = ("http", "https")
AWS = Path(sys.executable).with_name("aws")
# The stage s3 installs it.
AWS_2 = Path(__file__).resolve().parents[3] / ".build/awscli-2/bin/aws"
TREE = {
    "empty": b"",
    "text & more/caf\u00e9 +1.txt": b"text\n" * 1000,
    "deep/er/large": noise(11 * MIB),
}


def make_tree(folder):
    for name, content in TREE.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_bytes(content)
    return folder


def read_tree(folder):
    files = (path for path in folder.rglob("*") if path.is_file())
    return {str(path.relative_to(folder)): path.read_bytes() for path in files}


def boto_client(stage, scheme, **options):
    for name in [name for name in os.environ if name.startswith("AWS_")]:
        del os.environ[name]
    os.environ.update(
        AWS_EC2_METADATA_DISABLED="true",
        AWS_CONFIG_FILE=os.devnull,
        AWS_SHARED_CREDENTIALS_FILE=os.devnull,
    )
    import boto3
    from botocore.config import Config

    return boto3.client(
        "s3",
        endpoint_url=stage.endpoint(scheme),
        aws_access_key_id=stage.key.access_key,
        aws_secret_access_key=stage.key.secret_key,
        region_name="us-east-1",
        verify=str(stage.authority),
        config=Config(proxies={}, retries={"total_max_attempts": 1}, read_timeout=300, **options),
    )


@quick
def boto(stage):
    from boto3.s3.transfer import TransferConfig

    for scheme in SCHEMES:
        s3, bucket = boto_client(stage, scheme), stage.bucket(create=False)
        name, large = {"Bucket": bucket.name}, TREE["deep/er/large"]
        s3.create_bucket(**name)
        assert bucket.name in [each["Name"] for each in s3.list_buckets()["Buckets"]]
        details = {"ContentType": "text/plain", "CacheControl": "no-store", "Metadata": {"a": "b"}}
        s3.put_object(**name, Key="a b+", Body=b"small", Tagging="k=v", **details)
        s3.copy_object(**name, Key="copy", CopySource={**name, "Key": "a b+"})
        read = s3.get_object(**name, Key="copy", ChecksumMode="ENABLED")
        equal({field: read[field] for field in details}, details)
        equal((read["Body"].read(), read["ChecksumCRC32"]), (b"small", checksum("crc32", b"small")))
        equal(s3.get_object_tagging(**name, Key="copy")["TagSet"], [{"Key": "k", "Value": "v"}])

        in_parts = TransferConfig(multipart_threshold=5 * MIB, multipart_chunksize=5 * MIB)
        s3.upload_fileobj(io.BytesIO(large), bucket.name, "large", Config=in_parts)
        s3.copy({**name, "Key": "large"}, bucket.name, "parts/copy", Config=in_parts)
        s3.download_fileobj(bucket.name, "parts/copy", downloaded := io.BytesIO(), Config=in_parts)
        equal(downloaded.getvalue(), large)
        wanted = ["ObjectParts", "ObjectSize"]
        found = s3.get_object_attributes(**name, Key="large", ObjectAttributes=wanted)
        equal((found["ObjectSize"], found["ObjectParts"]["TotalPartsCount"]), (len(large), 3))

        for operation in "list_objects", "list_objects_v2":
            pages = s3.get_paginator(operation).paginate(**name, PaginationConfig={"PageSize": 3})
            keys = list(pages.search("Contents[].Key"))
            equal(keys, ["a b+", "copy", "large", "parts/copy"])
        s3.delete_objects(**name, Delete={"Objects": [{"Key": key} for key in keys]})
        s3.delete_bucket(**name)
        assert not bucket.folder.exists()


@quick
def browsers(stage):
    """The URLs of boto3 in both signature versions, and CORS."""
    bucket, opener = stage.bucket(), urllib.request.build_opener(urllib.request.ProxyHandler({}))
    origin, where = {"Origin": "https://app.example"}, {"Bucket": bucket.name, "Key": "a b+\u00e9"}
    rule = {"AllowedOrigins": ["https://*.example"], "AllowedMethods": ["GET", "PUT"]}
    for version in "s3", "s3v4":
        s3 = boto_client(stage, "http", signature_version=version)
        url = s3.generate_presigned_url("put_object", {**where, "ContentType": "text/plain"})
        headers = {"Content-Type": "text/plain"}
        opener.open(urllib.request.Request(url, version.encode(), headers, method="PUT")).close()
        url = s3.generate_presigned_url("get_object", {**where, "ResponseContentType": "a/b"})
        with opener.open(url) as response:
            equal((response.read(), response.headers["content-type"]), (version.encode(), "a/b"))
            assert "content-security-policy" not in response.headers
        as_page = {**where, "ResponseContentType": "image/SVG+XML"}
        with opener.open(s3.generate_presigned_url("get_object", as_page)) as response:
            assert response.headers["content-security-policy"].startswith("sandbox ")
    s3.put_bucket_cors(Bucket=bucket.name, CORSConfiguration={"CORSRules": [rule]})
    with opener.open(urllib.request.Request(url, headers=origin)) as response:
        equal(response.headers["access-control-allow-origin"], origin["Origin"])
    for method, status in ("PUT", 200), ("DELETE", 403):
        headers = {"origin": origin["Origin"], "access-control-request-method": method}
        preflight = stage.other.unsigned("OPTIONS", bucket / "a", headers=headers)
        equal(stage.other.send(preflight).status, status)


@quick
def awscli(stage, program=AWS):
    source = make_tree(stage.scratch())
    for scheme in SCHEMES:
        bucket, target = stage.bucket(), stage.scratch()
        environment = stage.environment(AWS_CA_BUNDLE=str(stage.authority))
        aws = [program, "--endpoint-url", stage.endpoint(scheme), "s3"]
        run(*aws, "sync", source, f"s3://{bucket.name}/tree", env=environment)
        equal(read_tree(bucket.folder / "tree"), TREE)
        (bucket.folder / "tree/mounted").write_bytes(b"from the mount")
        run(*aws, "mv", "--recursive", f"s3://{bucket.name}/tree", target, env=environment)
        equal(read_tree(target), {**TREE, "mounted": b"from the mount"})
        equal(bucket.files(), {})


def awscli_2(stage):
    """Version 2 adds headers and requests to its copies, for the properties of an object."""
    assert run(AWS_2, "--version").startswith("aws-cli/2.")
    awscli(stage, AWS_2)
    bucket, source = stage.bucket(), make_tree(stage.scratch())
    aws, top = [AWS_2, "--endpoint-url", stage.endpoint(), "s3"], f"s3://{bucket.name}"
    for words in [
        ("sync", source, f"{top}/first"),
        ("sync", f"{top}/first", f"{top}/synced"),
        ("cp", "--recursive", "--copy-props", "all", f"{top}/first", f"{top}/copied"),
        ("mv", "--recursive", f"{top}/first", f"{top}/moved"),
    ]:
        run(*aws, *words, env=stage.environment())
    found = {each.name: read_tree(each) for each in bucket.folder.glob("[!.]*")}
    equal(found, dict.fromkeys(("synced", "copied", "moved"), TREE))


@quick
def rclone(stage):
    source = make_tree(stage.scratch())
    for scheme in SCHEMES:
        bucket, target = stage.bucket(create=False), stage.scratch()
        environment = stage.environment(
            RCLONE_CONFIG_CELL_TYPE="s3",
            RCLONE_CONFIG_CELL_PROVIDER="Other",
            RCLONE_CONFIG_CELL_ENV_AUTH="true",
            RCLONE_CONFIG_CELL_ENDPOINT=stage.endpoint(scheme),
        )
        command = ["rclone", "--ca-cert", stage.authority, "--retries=1", "--low-level-retries=1"]
        command += ["--s3-upload-cutoff=5M"]
        remote = f"cell:{bucket.name}"
        run(*command, "sync", source, f"{remote}/tree", env=environment)
        # rclone must not take the ETag of this file for an MD5.
        (bucket.folder / "tree/mounted").write_bytes(b"from the mount")
        run(*command, "move", f"{remote}/tree", f"{remote}/moved", env=environment)
        run(*command, "copy", f"{remote}/moved", target, env=environment)
        equal(read_tree(target), {**TREE, "mounted": b"from the mount"})
        equal(*(int((each / "empty").stat().st_mtime) for each in (source, target)))
        run(*command, "purge", remote, env=environment)
        assert not bucket.folder.exists()


@quick
def s3cmd(stage):
    """A sync in either direction notices an edit of a mount that keeps the size."""
    bucket, local, host = stage.bucket(), stage.scratch(), f"127.0.0.1:{stage.s3.port}"
    command = ["s3cmd", "-c", "/dev/null", "--no-ssl", "--host", host, "--host-bucket", host]
    up, down = (f"{local}/", f"s3://{bucket.name}/"), (f"s3://{bucket.name}/", f"{local}/")

    def sync(*words):
        return run(*command, "sync", *words, env=stage.environment())

    (local / "put").write_bytes(b"limit=1")
    sync(*up)
    for content in b"limit=2", b"limit=3":
        for name in "put", "written":
            (bucket.folder / name).write_bytes(name.encode() + noise(MIB) + content)
        sync(*down)
        equal(read_tree(local), bucket.files())
    equal(sync(*down), "")
    (local / "written").write_bytes((local / "written").read_bytes()[::-1])
    sync(*up)
    equal(bucket.files(), read_tree(local))

    # The gateway does not read files of this size, and s3cmd takes each for a changed one.
    for name in "large-1", "large-2":
        with (bucket.folder / name).open("wb") as file:
            file.truncate(1024 * MIB + 1)
    heads = [
        stage.s3("HEAD", bucket / name, headers={"accept-encoding": "identity"}).ok().headers
        for name in ("large-1", "large-2")
    ]
    values = {head["x-amz-meta-s3cmd-attrs"] for head in heads}
    assert len(values) == 2 and not any("-" in value for value in values), values


@quick
def restic(stage):
    """Each command derives its key for half a second, so the two schemes share one repository."""
    bucket, source, target = stage.bucket(create=False), stage.scratch(), stage.scratch()

    def command(scheme, *words):
        repository = f"s3:{stage.endpoint(scheme)}/{bucket.name}"
        options = ["--repo", repository, "--cacert", stage.authority, "--no-cache"]
        run("restic", *options, *words, env=stage.environment(RESTIC_PASSWORD="test"), cwd=source)

    command("http", "init")
    (source / "first").write_bytes(noise(MIB, 1))
    command("http", "backup", ".")
    (source / "first").unlink()
    make_tree(source)
    command("https", "backup", ".")
    command("https", "forget", "--keep-last=1", "--prune")
    command("http", "restore", "latest", "--target", target)
    equal(read_tree(target), TREE)
    command("https", "check", "--read-data")
    shutil.rmtree(target)
