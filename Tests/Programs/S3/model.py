"""Random operations through two gateways and a mount, compared with a dictionary."""

import os
import random
from contextlib import nullcontext, suppress
from urllib.parse import quote

from digests import etag
from lib.s3_client import Client, UnexpectedResponse
from stage import MIB, OWNER, equal, eventually, killing, quick, refused

# In byte order, "-" and "." precede "/", and "0" follows it.
KEYS = [
    folder + name
    for folder in ("", "d/", "d/e/", "d/e/f/", "d.x/", "\u00e9/")
    for name in ("a", "d-1", "d0", "e\u0301 +")
]
SIZES = (0, 1, 4096, 65_537, 200_000, MIB + 1)


def parents(key):
    """The directories of a key, innermost first, each with its final slash."""
    return [key[: end + 1] for end in reversed(range(len(key))) if key[end] == "/"]


class Persistent(Client):
    """Repeats a request until it has an answer other than 503. `repeats` counts the repetitions."""

    repeats = 0

    def __call__(self, *arguments, **options):
        def attempt():
            with suppress(ConnectionError):
                response = Client.__call__(self, *arguments, **options)
                if response.status != 503 and response.code not in (
                    "SlowDown",
                    "ServiceUnavailable",
                ):
                    return response
            self.repeats += 1

        return eventually("a gateway answers", attempt)


class Model:
    def __init__(self, stage, seed, has_kills):
        self.chance, self.has_kills = random.Random(seed), has_kills
        self.bucket = stage.bucket(volume=[] if seed % 2 else None)
        kind = Persistent if has_kills else Client
        self.clients = [kind(gateway.port, stage.key) for gateway in stage.gateways]
        self.objects = {}
        self.made = set()  # The directories that the mount has created; a DELETE keeps them.

    def step(self):
        self.s3, self.data = self.chance.choice(self.clients), self.content()
        self.s3.repeats = 0
        steps = [self.put, self.put_if, self.get, self.list] * 2 + [self.delete, self.copy]
        steps += [self.upload, self.write, self.read, self.unlink, self.rename, self.delete]
        step, key = self.chance.choice(steps), self.chance.choice(KEYS)
        try:
            step(key)
        except (AssertionError, UnexpectedResponse, OSError) as error:
            error.add_note(f"in {step.__name__}({key!r})")
            raise

    def content(self):
        return self.chance.randbytes(self.chance.choice(SIZES))

    # Through a gateway

    def put(self, key):
        stored = self.s3("PUT", self.bucket / key, self.data).ok()
        equal(stored.headers["etag"], etag(self.data))
        self.objects[key] = self.data

    def put_if(self, key):
        path, exists = self.bucket / key, key in self.objects
        current = self.s3("HEAD", path).headers.get("etag", '"none"')
        headers, holds = self.chance.choice([
            ({"if-none-match": "*"}, not exists),
            ({"if-match": current}, exists),
            ({"if-match": etag(b"never stored")}, False),
        ])  # fmt: skip
        response = self.s3("PUT", path, self.data, headers=headers)
        if not holds:
            refused(response, 412 if exists else 404)
            return
        # The first attempt may have succeeded unseen.
        assert response.status == 200 or self.s3.repeats and response.status == 412, response
        self.objects[key] = self.data
        self.get(key)

    def upload(self, key):
        path, parts = self.bucket / key, [self.data]
        if self.chance.random() < 0.15:
            parts.insert(0, self.chance.randbytes(5 * MIB))
        upload = self.s3.create_upload(path)
        tags = {
            number: self.chance.choice(self.clients).upload_part(path, upload, number, part)
            for number, part in enumerate(parts, 1)
        }
        self.s3.complete(path, upload, tags).ok()
        self.objects[key] = b"".join(parts)

    def copy(self, key):
        source = self.chance.choice([other for other in KEYS if other != key])
        headers = {"x-amz-copy-source": quote(self.bucket / source)}
        response = self.s3("PUT", self.bucket / key, headers=headers)
        if source in self.objects:
            response.ok()
            self.objects[key] = self.objects[source]
        else:
            refused(response, 404, "NoSuchKey")

    def delete(self, key):
        equal(self.s3("DELETE", self.bucket / key).status, 204)
        self.objects.pop(key, None)

    def get(self, key):
        data = self.objects.get(key)
        if data is None:
            refused(self.s3("GET", self.bucket / key), 404, "NoSuchKey")
        elif data and self.chance.random() < 0.5:
            first, last = sorted(self.chance.randrange(len(data)) for _ in range(2))
            response = self.s3("GET", self.bucket / key, headers={"range": f"bytes={first}-{last}"})
            equal((response.status, response.body), (206, data[first : last + 1]))
        else:
            equal(self.s3("GET", self.bucket / key).ok().body, data)

    def expected_listing(self, prefix, delimiter):
        names, entries = {*self.objects, *self.made}, {}
        for name in names:
            is_occupied = any(name in parents(other) for other in names - {name})
            if name.startswith(prefix) and not is_occupied:
                stem, found, _ = name[len(prefix) :].partition(delimiter or "\0")
                entries[prefix + stem + found] = None if found else len(self.objects.get(name, b""))
        return entries

    def list(self, key):
        prefix = key[: self.chance.choice([0, 0, 1, 2, 4])]
        delimiter = self.chance.choice(["", "", "/", "/", "-", "e/"])
        query = {"prefix": prefix, "max-keys": self.chance.choice(["1", "3", "1000"])}
        found = []
        for page in self.s3.pages(self.bucket.path, {**query, "delimiter": delimiter}):
            keys, sizes = page.texts("Contents/Key"), map(int, page.texts("Contents/Size"))
            equal(keys, sorted(keys))
            groups = dict.fromkeys(page.texts("CommonPrefixes/Prefix"))
            found += sorted([*zip(keys, sizes, strict=True), *groups.items()])
        expected = self.expected_listing(prefix, delimiter)
        if self.has_kills:
            # A killed gateway may leave an empty directory, and with it a group.
            found = [(n, size) for n, size in found if n in KEYS or n in expected and size is None]
            expected = {n: size for n, size in expected.items() if n in KEYS or size is None}
        equal(found, sorted(expected.items()), query, delimiter)

    # Through the mount

    def make_parents(self, key):
        for name in reversed(parents(key)):
            with suppress(FileExistsError):
                (self.bucket.folder / name).mkdir()
                os.chown(self.bucket.folder / name, OWNER, OWNER)
                self.made.add(name)

    def remove_empty_parents(self, key):
        for name in parents(key):
            if not any((self.bucket.folder / name).iterdir()):
                (self.bucket.folder / name).rmdir()
                self.made.discard(name)

    def write(self, key):
        self.make_parents(key)
        kept = self.objects.get(key, b"") if self.chance.random() < 0.5 else b""
        with (self.bucket.folder / key).open("ab" if kept else "wb") as file:
            file.write(self.data)
        self.objects[key] = kept + self.data

    def read(self, key):
        file = self.bucket.folder / key
        equal(file.read_bytes() if file.exists() else None, self.objects.get(key))

    def unlink(self, key):
        if self.objects.pop(key, None) is not None:
            (self.bucket.folder / key).unlink()
            self.remove_empty_parents(key)

    def rename(self, key):
        source = self.chance.choice(KEYS)
        if source in self.objects:
            self.make_parents(key)
            (self.bucket.folder / source).rename(self.bucket.folder / key)
            self.objects[key] = self.objects.pop(source)
            self.remove_empty_parents(source)


def compare(stage, seed, steps, kills=0):
    """An odd seed uses a volume. With kills, it runs until it has seen that many."""
    model, done = Model(stage, seed, has_kills=kills > 0), 0
    with killing(stage, seed) if kills else nullcontext([]) as victims:
        while done < steps or len(victims) < kills:
            model.step()
            done += 1
    files = {name: data for name, data in model.bucket.files().items() if data is not None}
    equal(files, model.objects)
    for key in KEYS:
        model.get(key)
    print(f"seed {seed}: {done} steps, {len(victims)} kills")


@quick
def short(stage):
    for seed in 1, 2:
        compare(stage, seed, 150)
