"""Applications whose correctness depends on the store. `tofu` must be in PATH."""

import json
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

from stage import PATIENCE, equal, eventually, run

DELTA_WRITER = """
import sys
from arro3.core import Array, DataType, Table
from deltalake import CommitProperties, write_deltalake
for value in range(int(sys.argv[2]), int(sys.argv[3])):
    write_deltalake(
        sys.argv[1], Table.from_pydict({"n": Array([value], DataType.int64())}), mode="append",
        commit_properties=CommitProperties(max_commit_retries=1000),
    )
"""
DELTA_READER = """
import json, sys
from deltalake import DeltaTable, QueryBuilder
table = DeltaTable(sys.argv[1])
rows = QueryBuilder().register("t", table).execute("select n from t order by n").read_all()
print(json.dumps([table.version(), rows["n"].to_pylist()]))
"""


def delta(stage, writers=6, commits=15):
    """Concurrent appends to a Delta table through two gateways lose no commit."""
    table = f"s3://{stage.bucket().name}/table"

    def python(gateway, script, *arguments):
        environment = stage.environment(
            AWS_ENDPOINT_URL=stage.endpoint(gateway=gateway),
            AWS_REGION="us-east-1",
            AWS_ALLOW_HTTP="true",
            AWS_CONDITIONAL_PUT="etag",
        )
        return run(sys.executable, "-c", script, table, *arguments, env=environment)

    def append(number):
        python(number % 2, DELTA_WRITER, number * commits, (number + 1) * commits)

    python(0, DELTA_WRITER, -1, 0)
    with ThreadPoolExecutor(writers) as pool:
        list(pool.map(append, range(writers)))
    total = writers * commits
    equal(json.loads(python(1, DELTA_READER)), [total, list(range(-1, total))])


def tofu(stage):
    """OpenTofu's `use_lockfile` keeps a second run out while the first one holds the state."""
    bucket, folder = stage.bucket(), stage.scratch()
    skipped = ("credentials_validation", "metadata_api_check", "requesting_account_id")
    backend = {
        "bucket": bucket.name,
        "key": "state",
        "region": "us-east-1",
        "endpoints": {"s3": stage.endpoint()},
        "use_path_style": True,
        "use_lockfile": True,
        **{f"skip_{name}": True for name in skipped},
    }
    waiter = {"local-exec": {"command": "touch started; until [ -e go ]; do sleep 0.1; done"}}
    configuration = {
        "terraform": {"backend": {"s3": backend}},
        "resource": {"terraform_data": {"waits": {"provisioner": [waiter]}}},
    }
    (folder / "main.tf.json").write_text(json.dumps(configuration))
    options = {"cwd": folder, "env": stage.environment(CHECKPOINT_DISABLE="1")}
    run("tofu", "init", **options)
    apply = ["tofu", "apply", "-auto-approve", "-no-color"]
    with subprocess.Popen(apply, stdout=subprocess.DEVNULL, **options) as first:
        try:
            eventually("the first run holds the lock", (folder / "started").exists)
            assert "Error acquiring the state lock" in run(*apply, status=1, **options)
        finally:
            (folder / "go").touch()
        equal(first.wait(PATIENCE), 0)
    equal(list(bucket.files()), ["state"])
    assert "No changes" in run(*apply, **options)
