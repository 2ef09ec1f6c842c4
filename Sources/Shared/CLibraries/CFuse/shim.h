#define FUSE_USE_VERSION 314
#include <fuse3/fuse_lowlevel.h>
#include <sys/signalfd.h>

// Servers and commands also build with an older libfuse. A mount refuses to start in such a build,
// before it would call the function that is missing there.
#if FUSE_MAJOR_VERSION == 3 && FUSE_MINOR_VERSION < 14
#include <errno.h>
struct martlet_custom_io {
    ssize_t (*writev)(int file, struct iovec *parts, int count, void *data);
    ssize_t (*read)(int file, void *buffer, size_t size, void *data);
};
typedef struct martlet_custom_io martlet_io;
static inline int martlet_set_io(struct fuse_session *session, const martlet_io *io, int file) {
    return -ENOSYS;
}
#else
typedef struct fuse_custom_io martlet_io;
static inline int martlet_set_io(struct fuse_session *session, const martlet_io *io, int file) {
    return fuse_session_custom_io(session, io, file);
}
#endif

static inline int martlet_header_version(void) {
    return FUSE_MAJOR_VERSION * 100 + FUSE_MINOR_VERSION;
}

// From libfuse 3.17 on, fuse_session_new is a function-like macro, which Swift does not import.
static inline struct fuse_session *martlet_session_new(
    struct fuse_args *arguments, const struct fuse_lowlevel_ops *operations, void *data) {
    return fuse_session_new(arguments, operations, sizeof *operations, data);
}

// The capabilities that a mount wants. The type of FUSE_CAP_* differs between versions of libfuse.
static inline unsigned martlet_capabilities(void) {
    return FUSE_CAP_ASYNC_READ | FUSE_CAP_ASYNC_DIO | FUSE_CAP_PARALLEL_DIROPS
        | FUSE_CAP_READDIRPLUS | FUSE_CAP_READDIRPLUS_AUTO | FUSE_CAP_ATOMIC_O_TRUNC
        | FUSE_CAP_POSIX_LOCKS | FUSE_CAP_FLOCK_LOCKS | FUSE_CAP_EXPORT_SUPPORT
        | FUSE_CAP_IOCTL_DIR;
}
// A directory's default ACL replaces the umask, so the kernel must not apply the umask.
static inline unsigned martlet_acl_capabilities(void) {
    return FUSE_CAP_POSIX_ACL | FUSE_CAP_DONT_MASK;
}

// Of open files, as the kernel tells them; bits differ between processors.
#if defined(__aarch64__) || defined(__arm__)
static const int MARTLET_O_DIRECT = 0200000;
#else
static const int MARTLET_O_DIRECT = 040000;
#endif
static const int MARTLET_O_NOATIME = 01000000;
// Modes of fallocate.
static const int MARTLET_FALLOC_KEEP_SIZE = 1;
static const int MARTLET_FALLOC_PUNCH_HOLE = 2;
static const int MARTLET_FALLOC_ZERO_RANGE = 16;
// What lseek looks for.
static const int MARTLET_SEEK_DATA = 3;
static const int MARTLET_SEEK_HOLE = 4;

#include <sys/xattr.h>

// Flags of setxattr.
static const int MARTLET_XATTR_CREATE = 1;
static const int MARTLET_XATTR_REPLACE = 2;

#include <sys/prctl.h>

// Allocations of this process never wait for pages that it would have to write itself.
static inline int martlet_set_io_flusher(void) {
    return prctl(57 /* PR_SET_IO_FLUSHER */, 1, 0, 0, 0);
}

static inline int martlet_set_process_name(const char *name) {
    return prctl(PR_SET_NAME, name, 0, 0, 0);
}

#include <stdio.h>
#include <sys/syscall.h>
#include <unistd.h>

static const int MARTLET_SYS_READV = SYS_readv;
static const int MARTLET_SYS_SYNCFS = SYS_syncfs;

// The id of the calling thread; gettid(2), which the C library hides.
static inline int martlet_thread_id(void) { return (int)syscall(SYS_gettid); }

// open_by_handle_at(2) with O_PATH, for a node of the FUSE mount that contains `directory`. A
// handle has the node number in its first two words; the directory's own handle supplies the rest.
static inline int martlet_open_node(int directory, unsigned long long node) {
    struct { unsigned length; int type; unsigned words[3]; } handle = {sizeof handle.words};
    int mount, emptyPath = 0x1000, pathOnly = 010000000;
    if (syscall(SYS_name_to_handle_at, directory, "", &handle, &mount, emptyPath) != 0) return -1;
    handle.words[0] = node >> 32;
    handle.words[1] = (unsigned)node;
    return (int)syscall(SYS_open_by_handle_at, directory, &handle, pathOnly | O_CLOEXEC);
}

// The size of the file with this inode number, or -1. With `asks`, the kernel requests it from the
// file system; otherwise it returns its cached size. The indexes are those of struct statx.
static inline long long martlet_size(int file, unsigned long long inode, _Bool asks) {
    unsigned long long status[32];
    int emptyPath = 0x1000, forceSync = 0x2000, noSync = 0x4000, inodeAndSize = 0x300;
    long result = syscall(
        SYS_statx, file, "", emptyPath | (asks ? forceSync : noSync), inodeAndSize, status);
    return result == 0 && status[4] == inode ? (long long)status[5] : -1;
}

// A detached FUSE mount whose root is a regular file, by fsopen(2) and fsmount(2).
static inline int martlet_file_mount(int device) {
    int closeOnExec = 1, setString = 1, create = 6, mount = -1;
    int context = (int)syscall(SYS_fsopen, "fuse", closeOnExec);
    if (context < 0) return -1;
    const char *names[] = {"fd", "rootmode", "user_id", "group_id"};
    unsigned values[] = {device, 100400, geteuid(), getegid()};
    long result = 0;
    for (int index = 0; index < 4 && result == 0; index++) {
        char text[16];
        snprintf(text, sizeof text, "%u", values[index]);
        result = syscall(SYS_fsconfig, context, setString, names[index], text, 0);
    }
    if (result == 0 && syscall(SYS_fsconfig, context, create, NULL, NULL, 0) == 0) {
        mount = (int)syscall(SYS_fsmount, context, closeOnExec, 0);
    }
    close(context);
    return mount;
}

// An empty, detached tmpfs, which ends with the returned descriptor.
static inline int martlet_scratch_mount(void) {
    int closeOnExec = 1, create = 6, mount = -1;
    int context = (int)syscall(SYS_fsopen, "tmpfs", closeOnExec);
    if (context < 0) return -1;
    if (syscall(SYS_fsconfig, context, create, NULL, NULL, 0) == 0) {
        mount = (int)syscall(SYS_fsmount, context, closeOnExec, 0);
    }
    close(context);
    return mount;
}

// Gives the calling thread its own root and working directory; unshare(2) with CLONE_FS.
static inline int martlet_unshare_directories(void) { return (int)syscall(SYS_unshare, 0x200); }

// Gives the calling thread its own descriptor table, with only the standard streams;
// close_range(2) with CLOSE_RANGE_UNSHARE.
static inline int martlet_drop_descriptors(void) {
    return (int)syscall(SYS_close_range, 3U, ~0U, 2U);
}

#include <linux/loop.h>
#include <sys/ioctl.h>

// The number of a loop device that is free now.
static inline int martlet_free_loop(int control) { return ioctl(control, LOOP_CTL_GET_FREE); }

// Binds a loop device to a file, until the last user closes the device.
static inline int martlet_bind_loop(int device, int file) {
    struct loop_config config = {.fd = file, .info.lo_flags = LO_FLAGS_AUTOCLEAR};
    return ioctl(device, LOOP_CONFIGURE, &config);
}

// Requests a signal for the moment at which the parent thread exits.
static inline int martlet_signal_on_parent_exit(int number) {
    return prctl(PR_SET_PDEATHSIG, number, 0, 0, 0);
}

// Enters the mount namespace of an open file of /proc/PID/ns; setns(2), which is hidden, too.
static inline int martlet_enter_mounts(int file) {
    return (int)syscall(SYS_setns, file, 0x00020000 /* CLONE_NEWNS */);
}
