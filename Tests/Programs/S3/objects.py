"""Objects as files: what gateways and a mount see of each other's changes."""

import os
import shutil
import subprocess
from xml.etree import ElementTree

from digests import checksum, etag
from stage import MIB, OWNER, PROGRAM, UPLOADS, equal, martlet, noise, quick, refused

PART = 5 * MIB


@quick
def same_files(stage):
    bucket, s3, data = stage.bucket(), stage.s3, noise(MIB + 3)
    headers = {"x-amz-meta-colour": "red", "x-amz-checksum-crc32": checksum("crc32", data)}
    s3("PUT", bucket / "a/b/c", data, headers=headers).ok()
    file = bucket.folder / "a/b/c"
    equal(file.read_bytes(), data)
    file.rename(file := bucket.folder / "moved")
    found = stage.other("HEAD", bucket / "moved").ok().headers
    equal((found["etag"], found["x-amz-meta-colour"]), (etag(data), "red"))

    # A change in place invalidates the digests, even if it keeps the size.
    tags = {etag(data)}
    for content in noise(len(data), 1), noise(len(data), 2):
        with file.open("r+b") as handle:
            handle.write(content)
        read = s3("GET", bucket / "moved", headers={"x-amz-checksum-mode": "ENABLED"}).ok()
        tag = read.headers["etag"]
        equal((read.body, read.headers.get("x-amz-checksum-crc32")), (content, None))
        assert tag.endswith('-1"') and tag not in tags, tag
        equal(stage.other("GET", bucket.path, query={"prefix": "m"}).texts("Contents/ETag"), [tag])
        tags.add(tag)
    refused(s3("PUT", bucket / "moved", b"x", headers={"if-match": etag(data)}), 412)
    with file.open("rb") as reader:
        s3("PUT", bucket / "moved", b"new", headers={"if-match": tag}).ok()
        equal((reader.read(), file.read_bytes()), (content, b"new"))
    s3("DELETE", bucket / "moved").ok()
    assert not file.exists()


@quick
def directories(stage):
    bucket, s3 = stage.bucket(), stage.s3
    (bucket.folder / "made").mkdir()
    os.chown(bucket.folder / "made", 1000, 1000)
    s3("PUT", bucket / "marker/").ok()
    keys = ["implicit/deep/a", "made/a", "marker/a"]
    for key in keys:
        s3("PUT", bucket / key, b"x").ok()
    equal(s3.keys(bucket.path), ["implicit/deep/a", "made/a", "marker/", "marker/a"])
    for key in keys:
        stage.other("DELETE", bucket / key).ok()
    equal(s3.keys(bucket.path), ["made/", "marker/"])
    for key in "made/", "marker/":
        s3("DELETE", bucket / key).ok()
    s3("DELETE", bucket.path).ok()
    assert not bucket.folder.exists()


@quick
def names_stay_text(stage):
    bucket, s3 = stage.bucket(), stage.s3
    keys = ["<a>&amp;\"'", "a b+c%20?#", "caf\u00e9", "cafe\u0301", '"\u0301', "\r\n", "\U0001f600"]
    keys += ["\uffee", "d-1", "d/1", "d0", "\\"]
    for key in keys:
        s3("PUT", bucket / key, key.encode()).ok()
    for size in "1000", "1":
        equal(s3.keys(bucket.path, {"max-keys": size}), sorted(keys, key=str.encode))
    for key in keys:
        equal((bucket.folder / key).read_bytes(), key.encode())
    s3("PUT", bucket / "\x01", b"not a character of XML").ok()
    equal(s3.keys(bucket.path, {"encoding-type": "url"})[0], "%01")
    ElementTree.fromstring(s3("GET", bucket / "<missing>&\x01").body)


@quick
def a_reader_keeps_its_object(stage):
    bucket, s3, data = stage.bucket(), stage.s3, noise(24 * MIB)
    s3("PUT", bucket / "a", data).ok()
    with s3.connect() as connection:
        connection.send(s3.signed("GET", bucket / "a").head())
        connection.receive_head().ok()
        stage.other("PUT", bucket / "a", b"new").ok()
        stage.other("DELETE", bucket / "a").ok()
        assert connection.reader.read(len(data)) == data


@quick
def uploads_across_gateways(stage):
    bucket, clients = stage.bucket(), (stage.s3, stage.other)
    for sizes in (PART + 1, PART + 1, 7), (PART, PART + 9, 0):
        path, parts = bucket / "a/b", [noise(size, seed) for seed, size in enumerate(sizes)]
        upload = stage.s3.create_upload(path, {"content-type": "text/x-parts"})
        stage.s3.upload_part(path, upload, 1, bytes(sizes[0]))
        tags = {n: clients[n % 2].upload_part(path, upload, n, parts[n - 1]) for n in (3, 2, 1)}
        listed = stage.other("GET", path, query={"uploadId": upload}).ok()
        equal(listed.texts("Part/Size"), list(map(str, sizes)))
        equal(stage.other.keys(bucket.path), [])
        for client in clients:  # The repetition succeeds too.
            done = client.complete(path, upload, dict(sorted(tags.items()))).ok()
            equal(done.texts("ETag"), [etag(*parts, is_multipart=True)])
        equal((bucket.folder / "a/b").read_bytes(), b"".join(parts))
        second = stage.s3("GET", path, query={"partNumber": "2"}).ok()
        equal((second.body, second.headers["content-type"]), (parts[1], "text/x-parts"))
        late = stage.s3("PUT", path, b"late", {"uploadId": upload, "partNumber": "1"})
        refused(late, 404, "NoSuchUpload")
        stage.s3("DELETE", path).ok()
    upload = stage.s3.create_upload(path)
    stage.s3.upload_part(path, upload, 1, b"aborted")
    stage.other("DELETE", path, query={"uploadId": upload}).ok()
    equal(stage.s3("GET", bucket.path, query={"uploads": ""}).texts("Upload/Key"), [])
    assert sum(file.stat().st_size for file in bucket.folder.glob(f"{UPLOADS}/*/*")) < MIB
    stage.s3("DELETE", bucket.path).ok()


@quick
def volumes(stage):
    bucket, s3, data = stage.bucket(volume=[]), stage.s3, noise(5 * MIB)
    volume = stage.root + bucket.path
    s3("PUT", bucket / "a", data).ok()
    s3("PUT", bucket / "copy", headers={"x-amz-copy-source": bucket / "a"}).ok()
    with (bucket.folder / "copy").open("r+b") as copy:
        copy.write(b"changed")
    equal(s3("GET", bucket / "copy").body, b"changed" + data[7:])
    martlet("snapshot", "create", volume, "first")
    s3("DELETE", bucket / "a").ok()
    old = bucket / ".snapshots/first/a"
    read = s3("GET", old).ok()
    equal((read.body, read.headers["etag"]), (data, etag(data)))
    equal(s3.keys(bucket.path), ["copy"])
    equal(s3.keys(bucket.path, {"prefix": ".snapshots/first/a"}), [".snapshots/first/a"])
    refused(s3("PUT", old, b"x"), 403)
    refused(s3("DELETE", old), 403)
    martlet("deleted", "restore", f"{volume}/a")
    equal(stage.other("GET", bucket / "a").ok().body, data)


@quick
def rewrite_with_old_time(stage):
    bucket, s3, enabled = stage.bucket(), stage.s3, {"x-amz-checksum-mode": "ENABLED"}
    s3(
        "PUT", bucket / "a", b"aaa", headers={"x-amz-checksum-crc32": checksum("crc32", b"aaa")}
    ).ok()
    file = bucket.folder / "a"
    before = file.stat()
    with file.open("r+b") as handle:
        handle.write(b"bbb")
    os.utime(file, ns=(before.st_atime_ns, before.st_mtime_ns))
    read = s3("GET", bucket / "a", headers=enabled).ok()
    equal((read.body, read.headers.get("x-amz-checksum-crc32")), (b"bbb", None))
    refused(s3("PUT", bucket / "a", b"lost", headers={"if-match": etag(b"aaa")}), 412)


@quick
def copies_of_a_rewritten_object(stage):
    """A copy has the size and the mtime of the old content, but must not get its digests."""
    bucket, s3, mirror = stage.bucket(volume=[]), stage.s3, stage.bucket(volume=[], create=False)
    headers = {"x-amz-meta-md5": "old", "content-type": "text/x-kept"}
    for key in "a", "same":
        s3("PUT", bucket / key, b"aaa", headers=headers).ok()
    file, volume = bucket.folder / "a", stage.root + bucket.path
    before = file.stat()
    with file.open("r+b", buffering=0) as handle:
        handle.write(b"bbb")
        os.utime(file, ns=(before.st_atime_ns, before.st_mtime_ns))
        shutil.copy2(file, bucket.folder / "copy")
    os.chown(bucket.folder / "copy", OWNER, OWNER)
    stream = stage.scratch() / "stream"
    martlet("snapshot", "create", volume, "sent")
    with stream.open("wb") as output:
        subprocess.run([PROGRAM, "snapshot", "send", volume, "sent"], stdout=output, check=True)
    with stream.open("rb") as source:
        martlet("snapshot", "receive", stage.root + mirror.path, stdin=source)
    for path in bucket / "copy", mirror / "a", mirror / "copy":
        read = s3("GET", path).ok()
        equal((read.body, read.headers["content-type"]), (b"bbb", "text/x-kept"))
        assert read.headers["etag"] != etag(b"aaa") and "x-amz-meta-md5" not in read.headers, path
    equal(s3("HEAD", mirror / "same").ok().headers["etag"], etag(b"aaa"))


@quick
def descriptions_end_with_the_content(stage):
    """Every rewrite changes the ETag, and ends the metadata that describes the content (G15)."""
    bucket, s3 = stage.bucket(), stage.s3
    described = {"x-amz-meta-mtime": "1", "content-encoding": "gzip"}
    kept = {"content-type": "text/x-kept", "cache-control": "no-store"}
    s3("PUT", bucket / "object", b"000", headers=described | kept).ok()
    shutil.copy2(bucket.folder / "object", bucket.folder / "copy")
    os.chown(bucket.folder / "copy", OWNER, OWNER)
    os.utime(bucket.folder / "object")
    (bucket.folder / "file").write_bytes(b"000")
    for key in "object", "copy", "file":
        file, headers = bucket.folder / key, s3("HEAD", bucket / key).ok().headers
        before, tags = file.stat(), [headers["etag"]]
        assert key == "file" or headers.items() >= (described | {"etag": etag(b"000")}).items(), key
        for mode in "r+b", "wb", "r+b":
            with file.open(mode) as handle:
                handle.write(b"%03d" % len(tags))
            os.utime(file, ns=(before.st_atime_ns, before.st_mtime_ns))
            headers = stage.other("HEAD", bucket / key).ok().headers
            assert headers["etag"] not in tags and not headers.keys() & described, (key, headers)
            assert key == "file" or headers.items() >= kept.items()
            refused(s3("DELETE", bucket / key, headers={"if-match": tags[-1]}), 412)
            tags.append(headers["etag"])
        file.chmod(0o664)
        equal(s3("HEAD", bucket / key).headers["etag"], tags[-1])


@quick
def undelete(stage):
    """Uploads leave no deleted files, and a DELETE is one removal with its directories."""
    bucket, s3 = stage.bucket(volume=[]), stage.s3
    volume, path = stage.root + bucket.path, bucket / "one/a"
    upload = s3.create_upload(path)
    s3.complete(path, upload, {1: s3.upload_part(path, upload, 1, b"parts")}).ok()
    s3("DELETE", path, query={"uploadId": s3.create_upload(path)}).ok()
    assert UPLOADS not in martlet("deleted", "list", volume)
    with bucket.unchanged():
        s3("DELETE", path).ok()
        equal(s3.keys(bucket.path), [])
        martlet("deleted", "restore", "--last", f"{volume}/one")
