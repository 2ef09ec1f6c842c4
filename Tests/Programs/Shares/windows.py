"""An SMB 3 client that keeps files open, as Windows and macOS do."""

import uuid
from contextlib import contextmanager

from smbprotocol.connection import Connection
from smbprotocol.exceptions import SMBResponseException
from smbprotocol.open import Open, SMB2LockElement
from smbprotocol.session import Session
from smbprotocol.tree import TreeConnect

READ_WRITE, OPEN_OR_CREATE, ANY_SHARING, BATCH_OPLOCK = 0x183, 3, 7, 9
LOCK, UNLOCK = 0x12, 0x4
SHARING_VIOLATION, LOCK_NOT_GRANTED, DISK_FULL = 0xC0000043, 0xC0000055, 0xC000007F
LEASING = 0x2 | 0x20  # Of files and of directories.


def connect(samba, user, share):
    connection = Connection(uuid.uuid4(), "127.0.0.1", samba.port)
    connection.connect()
    session = Session(
        connection, user, samba.password, require_encryption=False, auth_protocol="ntlm"
    )
    session.connect()
    tree = TreeConnect(session, rf"\\127.0.0.1\{share}")
    tree.connect()
    return tree


@contextmanager
def connected(samba, user, share):
    tree = connect(samba, user, share)
    try:
        yield tree
    finally:
        tree.session.connection.disconnect()


def opened(tree, name, sharing=ANY_SHARING, oplock=0):
    """The result's `granted` is the oplock that the server has given."""
    file, session = Open(tree, name), tree.session
    message, receive = file.create(
        2, READ_WRITE, 0, sharing, OPEN_OR_CREATE, 0, oplock_level=oplock, send=False
    )
    request = session.connection.send(message, session.session_id, tree.tree_connect_id)
    receive(request)
    file.granted = request.response["data"].get_value()[2]
    return file


def lock(file, offset, length, flags=LOCK):
    element = SMB2LockElement()
    element["offset"], element["length"], element["flags"] = offset, length, flags
    file.lock([element])


def status_of(call, *arguments, **options):
    """The NT status with which the call fails, or None."""
    try:
        call(*arguments, **options)
    except SMBResponseException as error:
        return error.status
    return None
