"""The checksums of S3, by the suffix of their `x-amz-checksum-` header."""

import base64
import ctypes
import hashlib
import zlib


def reflected_crc(polynomial, width):
    def entry(value):
        for _ in range(8):
            value = value >> 1 ^ (polynomial if value & 1 else 0)
        return value

    table, ones = [entry(byte) for byte in range(256)], (1 << 8 * width) - 1

    def compute(data):
        value = ones
        for byte in data:
            value = table[(value ^ byte) & 255] ^ value >> 8
        return (value ^ ones).to_bytes(width)

    return compute


def xxhash(name, words):
    class Hash(ctypes.Structure):
        _fields_ = [(f"word{number}", ctypes.c_uint64) for number in range(words)]

    function = getattr(ctypes.CDLL("libxxhash.so.0"), name)
    function.restype = Hash
    function.argtypes = [ctypes.c_char_p, ctypes.c_size_t, ctypes.c_uint64]
    return lambda data: int.from_bytes(function(data, len(data), 0), "little").to_bytes(8 * words)


ALGORITHMS = {
    "crc32": lambda data: zlib.crc32(data).to_bytes(4),
    "crc32c": reflected_crc(0x82F63B78, 4),
    "crc64nvme": reflected_crc(0x9A6C9329AC4BC9B5, 8),
    "sha1": lambda data: hashlib.sha1(data).digest(),
    "sha256": lambda data: hashlib.sha256(data).digest(),
    "sha512": lambda data: hashlib.sha512(data).digest(),
    "md5": lambda data: hashlib.md5(data).digest(),
    "xxhash64": xxhash("XXH64", 1),
    "xxhash3": xxhash("XXH3_64bits_withSeed", 1),
    "xxhash128": xxhash("XXH3_128bits_withSeed", 2),
}
assert ALGORITHMS["crc32c"](b"123456789").hex() == "e3069283"
assert ALGORITHMS["crc64nvme"](b"123456789").hex() == "ae8b14860a799888"


def checksum(algorithm, data):
    return base64.b64encode(ALGORITHMS[algorithm](data)).decode()


def etag(*parts, is_multipart=False):
    digests = b"".join(map(ALGORITHMS["md5"], parts))
    if is_multipart:
        return f'"{hashlib.md5(digests).hexdigest()}-{len(parts)}"'
    return f'"{digests.hex()}"'
