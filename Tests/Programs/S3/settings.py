"""The settings of buckets, through boto3 and through OpenTofu with the AWS provider."""

import json
from pathlib import Path

from clients import boto_client
from lib.s3_client import Client
from stage import anonymous, block_access, equal, open_bucket, quick, refused, run

DENIED = (403, "AccessDenied")
FLAGS = ("BlockPublicAcls", "IgnorePublicAcls", "BlockPublicPolicy", "RestrictPublicBuckets")
# The stage s3 installs both.
BUILD = Path(__file__).resolve().parents[3] / ".build"
TOFU, PLUGINS = BUILD / "opentofu/bin/tofu", BUILD / "aws-provider/plugins"


@quick
def read_back(stage):
    """A GET returns what a PUT has accepted, until a DELETE (G21)."""
    s3, bucket = boto_client(stage, "http"), stage.bucket(create=False)
    name, tags = {"Bucket": bucket.name}, [{"Key": "<a>", "Value": "b & \u00e9"}]
    s3.create_bucket(
        **name, ObjectOwnership="ObjectWriter", CreateBucketConfiguration={"Tags": tags}
    )
    equal(s3.get_bucket_tagging(**name)["TagSet"], tags)
    controls = s3.get_bucket_ownership_controls(**name)["OwnershipControls"]
    equal(controls, {"Rules": [{"ObjectOwnership": "ObjectWriter"}]})

    rules = [{"ID": "a", "Status": "Enabled", "Filter": {"Prefix": "a"}, "Expiration": {"Days": 1}}]
    size = {"TransitionDefaultMinimumObjectSize": "varies_by_storage_class"}
    flags = {"PublicAccessBlockConfiguration": {flag: "Acls" in flag for flag in FLAGS}}
    owner = {"OwnershipControls": {"Rules": [{"ObjectOwnership": "BucketOwnerEnforced"}]}}
    off = {"Status": "Suspended"}
    for setting, given, shown in [
        ("public_access_block", flags, flags),
        ("bucket_ownership_controls", owner, owner),
        ("bucket_versioning", {"VersioningConfiguration": off}, off),
        ("bucket_accelerate_configuration", {"AccelerateConfiguration": off}, off),
        (
            "bucket_lifecycle_configuration",
            {"LifecycleConfiguration": {"Rules": rules}, **size},
            {"Rules": rules, **size},
        ),
    ]:
        getattr(s3, f"put_{setting}")(**name, **given)
        found = getattr(s3, f"get_{setting}")(**name)
        equal({field: found.get(field) for field in shown}, shown)
    for setting in "publicAccessBlock", "ownershipControls", "lifecycle", "tagging":
        stage.other("DELETE", bucket.path, query={setting: ""}).ok()
        refused(stage.s3("GET", bucket.path, query={setting: ""}), 404)
    s3.delete_bucket(**name)

    twice = "<Tags>" + "<Tag><Key>a</Key><Value/></Tag>" * 2 + "</Tags>"
    document = f"<CreateBucketConfiguration>{twice}</CreateBucketConfiguration>".encode()
    refused(stage.s3("PUT", bucket.path, document), 400, "InvalidTag")
    assert not bucket.folder.exists()


@quick
def blocked(stage):
    """Each flag of a public access block has its own effect, on all gateways (G21)."""
    bucket, s3 = stage.bucket(), stage.s3
    s3("PUT", bucket / "a", b"content").ok()
    open_bucket(s3, bucket).ok()
    stranger = Client(s3.port, stage.new_key(owner="2000:2000")[1])
    grants = s3("GET", bucket / "a", query={"acl": ""}).ok().body
    assert b"AllUsers" in grants
    refused(block_access(stranger, bucket), *DENIED)

    block_access(s3, bucket, "BlockPublicPolicy").ok()
    refused(open_bucket(stage.other, bucket), *DENIED)
    anonymous(stage.other, "GET", bucket / "a").ok()
    s3("PUT", bucket / "a", grants, {"acl": ""}).ok()

    block_access(s3, bucket, "RestrictPublicBuckets").ok()
    open_bucket(stage.other, bucket).ok()
    for path in bucket / "a", bucket.path:
        refused(anonymous(stage.other, "GET", path), *DENIED)
        refused(stranger("GET", path), *DENIED)
    assert b"AllUsers" not in s3("GET", bucket / "a", query={"acl": ""}).ok().body

    block_access(s3, bucket, "BlockPublicAcls").ok()
    refused(s3("PUT", bucket / "a", grants, {"acl": ""}), *DENIED)
    anonymous(stage.other, "GET", bucket / "a").ok()


@quick
def enforced_owner(stage):
    bucket, s3 = stage.bucket(create=False), stage.s3
    s3("PUT", bucket.path, headers={"x-amz-object-ownership": "BucketOwnerEnforced"}).ok()
    bucket.folder.chmod(0o777)
    stranger = Client(s3.port, stage.new_key(owner="2000:2000")[1])
    stranger("PUT", bucket / "in/a", b"content").ok()
    stranger("PUT", bucket / "private", b"content", headers={"x-amz-acl": "private"}).ok()
    equal([s3("GET", bucket / key).status for key in ("in/a", "private")], [200, 403])


def resources(site, closed, tags):
    """A public bucket and a closed one, with the resources that modules usually give them."""
    allow = {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject"}
    allow["Resource"] = f"arn:aws:s3:::{site}/*"
    policy = {"Version": "2012-10-17", "Statement": [allow]}
    flags = "block_public_acls ignore_public_acls block_public_policy restrict_public_buckets"
    rules = [
        {"filter": {"prefix": "tmp/"}, "expiration": {"days": 30}},
        {"filter": {}, "abort_incomplete_multipart_upload": {"days_after_initiation": 1}},
        {"filter": {}, "noncurrent_version_expiration": {"noncurrent_days": 7}},
        {
            "filter": {"and": {"prefix": "a&b", "tags": {"k": "v"}, "object_size_less_than": 9}},
            "expiration": {"date": "2099-01-01T00:00:00Z"},
        },
    ]
    rules = [{"id": f"r{n}", "status": "Enabled", **rule} for n, rule in enumerate(rules)]
    found = {
        "aws_s3_bucket": {
            "site": {"bucket": site},
            "closed": {"bucket": closed, "tags": tags, "force_destroy": True},
        }
    }
    for bucket, kind, arguments in [
        ("site", "bucket_public_access_block", {}),
        ("site", "bucket_policy", {"policy": json.dumps(policy)}),
        ("site", "object", {"key": "a", "content": "content"}),
        (
            "site",
            "bucket_cors_configuration",
            {"cors_rule": {"allowed_methods": ["GET"], "allowed_origins": ["*"]}},
        ),
        ("closed", "bucket_public_access_block", dict.fromkeys(flags.split(), True)),
        ("closed", "bucket_ownership_controls", {"rule": {"object_ownership": "ObjectWriter"}}),
        ("closed", "bucket_acl", {"acl": "private"}),
        ("closed", "bucket_versioning", {"versioning_configuration": {"status": "Suspended"}}),
        ("closed", "bucket_accelerate_configuration", {"status": "Suspended"}),
        ("closed", "bucket_request_payment_configuration", {"payer": "BucketOwner"}),
        ("closed", "bucket_notification", {}),
        ("closed", "bucket_lifecycle_configuration", {"rule": rules}),
    ]:
        reference = {"bucket": f"${{aws_s3_bucket.{bucket}.id}}"}
        found.setdefault(f"aws_s3_{kind}", {})[bucket] = reference | arguments
    return found


def terraform(stage):
    """After each apply the plan is empty, and a destroy leaves nothing."""
    site, closed, folder = stage.bucket(create=False), stage.bucket(create=False), stage.scratch()
    skipped = ("credentials_validation", "metadata_api_check", "requesting_account_id")
    provider = {
        "region": "us-east-1",
        "s3_use_path_style": True,
        "max_retries": 1,
        "endpoints": dict.fromkeys(("s3", "s3control", "sts", "iam"), stage.endpoint()),
        **{f"skip_{name}": True for name in skipped},
    }
    source = {"source": "registry.terraform.io/hashicorp/aws"}

    def tofu(*words):
        run(TOFU, *words, "-no-color", "-input=false", cwd=folder, env=stage.environment())

    for tags in {"team": "web", "old": "a b"}, {"team": "data", "new": "\u00e9"}, {}:
        configuration = {
            "terraform": {"required_providers": {"aws": source}},
            "provider": {"aws": provider},
            "resource": resources(site.name, closed.name, tags),
        }
        (folder / "main.tf.json").write_text(json.dumps(configuration))
        if not (folder / ".terraform").exists():
            tofu("init", f"-plugin-dir={PLUGINS}")
        tofu("apply", "-auto-approve")
        tofu("plan", "-detailed-exitcode")
        found = stage.other("GET", closed.path, query={"tagging": ""})
        keys, values = found.texts("TagSet/Tag/Key"), found.texts("TagSet/Tag/Value")
        equal(dict(zip(keys, values, strict=True)), tags)
    equal(anonymous(stage.other, "GET", site / "a").ok().body, b"content")
    refused(open_bucket(stage.s3, closed), *DENIED)
    stage.s3("PUT", closed / "in/a", b"content").ok()
    tofu("destroy", "-auto-approve")
    assert not site.folder.exists() and not closed.folder.exists()
