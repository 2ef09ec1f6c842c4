"""Lifecycle rules. The scenario `objects` covers an object that is replaced while it expires."""

import os
import shutil

from lib.s3_client import Client
from stage import OWNER, UPLOADS, equal, eventually, martlet, quick, refused, run

PAST = "<Expiration><Date>2020-01-01T00:00:00Z</Date></Expiration>"


def set_rules(client, bucket, *rules):
    body = "".join(f"<Rule><Status>Enabled</Status>{rule}</Rule>" for rule in rules)
    document = f"<LifecycleConfiguration>{body}</LifecycleConfiguration>".encode()
    return client("PUT", bucket.path, document, {"lifecycle": ""})


@quick
def prefix_and_tag(stage):
    bucket, s3 = stage.bucket(volume=[]), stage.s3
    for number in range(300):
        (bucket.folder / f"log-{number}").touch()
    for key, tags in ("log/deep/a", ""), ("lo", ""), ("tagged", "k=v"), ("other", "k=w"):
        s3("PUT", bucket / key, b"content", headers={"x-amz-tagging": tags}).ok()
    (bucket.folder / "log-folder").mkdir()
    (bucket.folder / "log-of-root").mkdir()
    (bucket.folder / "log-of-root/a").touch()
    tag = "<Filter><Tag><Key>k</Key><Value>v</Value></Tag></Filter>"
    stranger = Client(s3.port, stage.new_key(owner="2000:2000")[1])
    refused(set_rules(stranger, bucket, PAST), 403, "AccessDenied")
    # Both gateways scan at the same time.
    for client in s3, stage.other:
        set_rules(client, bucket, "<Prefix>log</Prefix>" + PAST, tag + PAST).ok()
    kept = ["lo", "log-folder/", "log-of-root/a", "other"]
    eventually("the objects expire", lambda: s3.keys(bucket.path) == kept)
    # Either gateway may still be removing the empty directories until it reports.
    eventually("both report the rest", lambda: stage.log_tails().count("1 expired objects") == 2)
    assert not (bucket.folder / "log").exists()
    s3("DELETE", bucket.path, query={"lifecycle": ""}).ok()
    refused(s3("GET", bucket.path, query={"lifecycle": ""}), 404, "NoSuchLifecycleConfiguration")
    martlet("deleted", "restore", f"{stage.root}{bucket.path}/tagged")
    equal(s3("GET", bucket / "tagged").ok().body, b"content")


@quick
def age(stage):
    bucket, s3 = stage.bucket(), stage.s3
    for key in "old", "new":
        s3("PUT", bucket / key, b"content").ok()
    os.utime(bucket.folder / "old", (0, 0))
    # This file has just arrived, although its mtime is old.
    shutil.copy2(bucket.folder / "old", bucket.folder / "copied")
    os.chown(bucket.folder / "copied", OWNER, OWNER)
    uploads = {key: s3.create_upload(bucket / key) for key in ("tmp/a", "kept")}
    abort = "<DaysAfterInitiation>1</DaysAfterInitiation>"
    set_rules(
        s3,
        bucket,
        "<ID>a b</ID><Filter/><Expiration><Days>2</Days></Expiration>",
        f"<Prefix>tmp/</Prefix><AbortIncompleteMultipartUpload>{abort}"
        "</AbortIncompleteMultipartUpload>",
    ).ok()
    eventually("the old object expires", lambda: "old" not in s3.keys(bucket.path))
    equal(s3.keys(bucket.path), ["copied", "new"])
    header = s3("HEAD", bucket / "new").headers["x-amz-expiration"]
    assert header.endswith('00:00:00 GMT", rule-id="a%20b"'), header

    def listed():
        return s3("GET", bucket.path, query={"uploads": ""}).ok().texts("Upload/UploadId")

    equal(len(listed()), 2)
    # The name of an upload begins with its time. This one has outlived the seven days.
    stale = bucket.folder / UPLOADS / s3.create_upload(bucket / "stale")
    stale = stale.rename(stale.with_name("1" + "0" * 31))
    # The backup gets the attribute with the rules.
    backup = stage.bucket(create=False)
    run("cp", "-a", bucket.folder, backup.folder)
    with stage.gateway("--lifecycle-day", 1), backup.unchanged():
        eventually("a new gateway sweeps", lambda: not stale.exists())
        eventually("all objects expire", lambda: not s3.keys(bucket.path))
        eventually("one upload is aborted", lambda: listed() == [uploads["kept"]])
