/* A FUSE file system that keeps everything in this process's memory and never waits. It is the
 * upper bound for a client of a distributed file system that mounts through libfuse. The kernel may
 * cache names, attributes and pages, because no other client can change them.
 *
 * This is a benchmark reference only: reads and writes do not lock against concurrent resizing.
 * The script fuse-memory builds and runs it.
 */
#define FUSE_USE_VERSION 314
#define _GNU_SOURCE
#include <errno.h>
#include <fuse_lowlevel.h>
#include <pthread.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

enum { BLOCK = 1 << 16, TIMEOUT = 3600 };

struct entry;

struct node {
    struct stat st;
    struct entry *first, *last; /* a directory's entries, in creation order */
    struct entry *home;         /* the entry that names a directory */
    char **blocks;
    size_t count;
    char *target;
    unsigned long lookups; /* number of references that the kernel holds */
};

struct entry {
    struct node *parent, *node;
    struct entry *next, *prev, *chain;
    unsigned long cookie;
    char name[];
};

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static struct entry **table;
static size_t slots = 1 << 20, used;
static unsigned long cookies = 2;
static struct node root;

static struct node *node_of(fuse_ino_t ino) {
    return ino == FUSE_ROOT_ID ? &root : (struct node *)ino;
}

static size_t slot_of(const struct node *parent, const char *name) {
    size_t hash = (size_t)parent * 0x9E3779B97F4A7C15u;
    while (*name) hash = (hash ^ (unsigned char)*name++) * 0x100000001B3u;
    return (hash ^ hash >> 29) & (slots - 1);
}

static struct entry *find(struct node *parent, const char *name) {
    struct entry *e = table[slot_of(parent, name)];
    while (e && (e->parent != parent || strcmp(e->name, name))) e = e->chain;
    return e;
}

static void add(struct node *parent, const char *name, struct node *node) {
    size_t length = strlen(name) + 1, slot = slot_of(parent, name);
    struct entry *e = malloc(sizeof *e + length);
    memcpy(e->name, name, length);
    *e = (struct entry){.parent = parent,
                        .node = node,
                        .prev = parent->last,
                        .chain = table[slot],
                        .cookie = ++cookies};
    *(parent->last ? &parent->last->next : &parent->first) = e;
    parent->last = table[slot] = e;
    clock_gettime(CLOCK_REALTIME, &parent->st.st_mtim);
    parent->st.st_ctim = parent->st.st_mtim;
    if (S_ISDIR(node->st.st_mode)) parent->st.st_nlink++, node->home = e;
    used++;
}

static void remove_entry(struct entry *e) {
    struct entry **at = &table[slot_of(e->parent, e->name)];
    while (*at != e) at = &(*at)->chain;
    *at = e->chain;
    *(e->prev ? &e->prev->next : &e->parent->first) = e->next;
    *(e->next ? &e->next->prev : &e->parent->last) = e->prev;
    if (S_ISDIR(e->node->st.st_mode)) e->parent->st.st_nlink--;
    clock_gettime(CLOCK_REALTIME, &e->parent->st.st_mtim);
    free(e);
}

static void free_if_unused(struct node *n) {
    if (n->lookups || n->st.st_nlink > (S_ISDIR(n->st.st_mode) ? 1 : 0)) return;
    for (size_t i = 0; i < n->count; i++) free(n->blocks[i]);
    free(n->blocks), free(n->target), free(n);
}

static struct node *make(struct node *parent, const char *name, mode_t mode, fuse_req_t req) {
    struct node *n = calloc(1, sizeof *n);
    n->st.st_ino = (ino_t)n;
    n->st.st_mode = mode;
    n->st.st_nlink = S_ISDIR(mode) ? 2 : 1;
    n->st.st_uid = fuse_req_ctx(req)->uid;
    n->st.st_gid = fuse_req_ctx(req)->gid;
    n->st.st_blksize = 4096;
    clock_gettime(CLOCK_REALTIME, &n->st.st_mtim);
    n->st.st_atim = n->st.st_ctim = n->st.st_mtim;
    add(parent, name, n);
    return n;
}

static struct fuse_entry_param param(struct node *n) {
    n->lookups++;
    return (struct fuse_entry_param){
        .ino = (fuse_ino_t)n, .attr = n->st, .attr_timeout = TIMEOUT, .entry_timeout = TIMEOUT};
}

static void lookup(fuse_req_t req, fuse_ino_t parent, const char *name) {
    pthread_mutex_lock(&lock);
    struct entry *e = find(node_of(parent), name);
    struct fuse_entry_param p = {.entry_timeout = TIMEOUT};
    if (e) p = param(e->node);
    pthread_mutex_unlock(&lock);
    fuse_reply_entry(req, &p);
}

static void forget(fuse_req_t req, fuse_ino_t ino, uint64_t count) {
    pthread_mutex_lock(&lock);
    struct node *n = node_of(ino);
    if (n != &root) n->lookups -= count, free_if_unused(n);
    pthread_mutex_unlock(&lock);
    fuse_reply_none(req);
}

static void getattr(fuse_req_t req, fuse_ino_t ino, struct fuse_file_info *fi) {
    (void)fi;
    fuse_reply_attr(req, &node_of(ino)->st, TIMEOUT);
}

static void resize(struct node *n, off_t size) {
    if (size < n->st.st_size && n->blocks)
        for (off_t at = size; at < (off_t)n->count * BLOCK; at = (at / BLOCK + 1) * BLOCK)
            if (n->blocks[at / BLOCK])
                memset(n->blocks[at / BLOCK] + at % BLOCK, 0, BLOCK - at % BLOCK);
    n->st.st_size = size;
    n->st.st_blocks = (size + 511) / 512;
}

static void setattr(fuse_req_t req, fuse_ino_t ino, struct stat *st, int set,
                    struct fuse_file_info *fi) {
    (void)fi;
    pthread_mutex_lock(&lock);
    struct node *n = node_of(ino);
    if (set & FUSE_SET_ATTR_MODE) n->st.st_mode = (n->st.st_mode & S_IFMT) | (st->st_mode & 07777);
    if (set & FUSE_SET_ATTR_UID) n->st.st_uid = st->st_uid;
    if (set & FUSE_SET_ATTR_GID) n->st.st_gid = st->st_gid;
    if (set & FUSE_SET_ATTR_SIZE) resize(n, st->st_size);
    if (set & FUSE_SET_ATTR_MTIME) n->st.st_mtim = st->st_mtim;
    if (set & FUSE_SET_ATTR_ATIME) n->st.st_atim = st->st_atim;
    if (set & FUSE_SET_ATTR_MTIME_NOW) clock_gettime(CLOCK_REALTIME, &n->st.st_mtim);
    if (set & FUSE_SET_ATTR_ATIME_NOW) clock_gettime(CLOCK_REALTIME, &n->st.st_atim);
    clock_gettime(CLOCK_REALTIME, &n->st.st_ctim);
    struct stat answer = n->st;
    pthread_mutex_unlock(&lock);
    fuse_reply_attr(req, &answer, TIMEOUT);
}

static void new_entry(fuse_req_t req, fuse_ino_t parent, const char *name, mode_t mode,
                      const char *target, struct fuse_file_info *fi) {
    pthread_mutex_lock(&lock);
    struct entry *e = find(node_of(parent), name);
    if (e && !fi) {
        pthread_mutex_unlock(&lock);
        fuse_reply_err(req, EEXIST);
        return;
    }
    struct node *n = e ? e->node : make(node_of(parent), name, mode, req);
    if (target) n->target = strdup(target), n->st.st_size = strlen(target);
    struct fuse_entry_param p = param(n);
    pthread_mutex_unlock(&lock);
    if (fi)
        fi->keep_cache = 1, fuse_reply_create(req, &p, fi);
    else
        fuse_reply_entry(req, &p);
}

static void create(fuse_req_t req, fuse_ino_t parent, const char *name, mode_t mode,
                   struct fuse_file_info *fi) {
    new_entry(req, parent, name, S_IFREG | mode, NULL, fi);
}

static void make_dir(fuse_req_t req, fuse_ino_t parent, const char *name, mode_t mode) {
    new_entry(req, parent, name, S_IFDIR | mode, NULL, NULL);
}

static void make_node(fuse_req_t req, fuse_ino_t parent, const char *name, mode_t mode,
                      dev_t device) {
    (void)device;
    new_entry(req, parent, name, mode, NULL, NULL);
}

static void make_link(fuse_req_t req, const char *target, fuse_ino_t parent, const char *name) {
    new_entry(req, parent, name, S_IFLNK | 0777, target, NULL);
}

static void hard_link(fuse_req_t req, fuse_ino_t ino, fuse_ino_t parent, const char *name) {
    pthread_mutex_lock(&lock);
    struct node *n = node_of(ino);
    n->st.st_nlink++;
    add(node_of(parent), name, n);
    struct fuse_entry_param p = param(n);
    pthread_mutex_unlock(&lock);
    fuse_reply_entry(req, &p);
}

static void read_link(fuse_req_t req, fuse_ino_t ino) {
    fuse_reply_readlink(req, node_of(ino)->target);
}

static int drop(struct node *parent, const char *name) {
    struct entry *e = find(parent, name);
    if (!e) return ENOENT;
    struct node *n = e->node;
    if (S_ISDIR(n->st.st_mode) && n->first) return ENOTEMPTY;
    remove_entry(e);
    n->st.st_nlink -= S_ISDIR(n->st.st_mode) ? 2 : 1;
    free_if_unused(n);
    return 0;
}

static void remove_name(fuse_req_t req, fuse_ino_t parent, const char *name) {
    pthread_mutex_lock(&lock);
    int error = drop(node_of(parent), name);
    pthread_mutex_unlock(&lock);
    fuse_reply_err(req, error);
}

static void move(fuse_req_t req, fuse_ino_t parent, const char *name, fuse_ino_t to,
                 const char *new_name, unsigned flags) {
    if (flags) {
        fuse_reply_err(req, EINVAL);
        return;
    }
    pthread_mutex_lock(&lock);
    struct entry *e = find(node_of(parent), name);
    int error = e ? drop(node_of(to), new_name) : ENOENT;
    if (error == ENOENT && e) error = 0;
    if (!error) {
        struct node *n = e->node;
        remove_entry(e), add(node_of(to), new_name, n);
    }
    pthread_mutex_unlock(&lock);
    fuse_reply_err(req, error);
}

static void open_file(fuse_req_t req, fuse_ino_t ino, struct fuse_file_info *fi) {
    if (fi->flags & O_TRUNC) resize(node_of(ino), 0);
    fi->keep_cache = 1;
    fuse_reply_open(req, fi);
}

static void read_file(fuse_req_t req, fuse_ino_t ino, size_t size, off_t at,
                      struct fuse_file_info *fi) {
    static char zero[BLOCK];
    struct node *n = node_of(ino);
    struct iovec parts[(1 << 20) / BLOCK + 1];
    int count = 0;
    (void)fi;
    off_t end = at + (off_t)size < n->st.st_size ? at + (off_t)size : n->st.st_size;
    while (at < end && count < (int)(sizeof parts / sizeof *parts)) {
        size_t in = at % BLOCK,
               length = BLOCK - in < (size_t)(end - at) ? BLOCK - in : (size_t)(end - at);
        char *block = (size_t)(at / BLOCK) < n->count ? n->blocks[at / BLOCK] : NULL;
        parts[count++] = (struct iovec){(block ? block : zero) + in, length};
        at += length;
    }
    fuse_reply_iov(req, parts, count);
}

static void write_file(fuse_req_t req, fuse_ino_t ino, const char *data, size_t size, off_t at,
                       struct fuse_file_info *fi) {
    struct node *n = node_of(ino);
    (void)fi;
    pthread_mutex_lock(&lock);
    size_t need = (at + size + BLOCK - 1) / BLOCK;
    if (need > n->count) {
        size_t count = need > n->count * 2 ? need : n->count * 2;
        n->blocks = realloc(n->blocks, count * sizeof *n->blocks);
        memset(n->blocks + n->count, 0, (count - n->count) * sizeof *n->blocks);
        n->count = count;
    }
    pthread_mutex_unlock(&lock);
    for (size_t done = 0; done < size;) {
        size_t in = (at + done) % BLOCK,
               length = BLOCK - in < size - done ? BLOCK - in : size - done;
        char **block = &n->blocks[(at + done) / BLOCK];
        if (!*block) *block = calloc(1, BLOCK);
        memcpy(*block + in, data + done, length);
        done += length;
    }
    if (at + (off_t)size > n->st.st_size)
        n->st.st_size = at + size, n->st.st_blocks = (n->st.st_size + 511) / 512;
    clock_gettime(CLOCK_REALTIME, &n->st.st_mtim);
    fuse_reply_write(req, size);
}

static void done(fuse_req_t req, fuse_ino_t ino, struct fuse_file_info *fi) {
    (void)ino, (void)fi;
    fuse_reply_err(req, 0);
}

static void sync_file(fuse_req_t req, fuse_ino_t ino, int data_only, struct fuse_file_info *fi) {
    (void)data_only;
    done(req, ino, fi);
}

static void list(fuse_req_t req, fuse_ino_t ino, size_t size, off_t after, int plus) {
    char *buffer = malloc(size);
    size_t filled = 0;
    pthread_mutex_lock(&lock);
    struct entry *e = node_of(ino)->first;
    while (e && e->cookie <= (unsigned long)after) e = e->next;
    for (; e; e = e->next) {
        struct fuse_entry_param p = {.ino = (fuse_ino_t)e->node,
                                     .attr = e->node->st,
                                     .attr_timeout = TIMEOUT,
                                     .entry_timeout = TIMEOUT};
        size_t length = plus ? fuse_add_direntry_plus(req, buffer + filled, size - filled, e->name,
                                                      &p, e->cookie)
                             : fuse_add_direntry(req, buffer + filled, size - filled, e->name,
                                                 &p.attr, e->cookie);
        if (length > size - filled) break;
        if (plus) e->node->lookups++;
        filled += length;
    }
    pthread_mutex_unlock(&lock);
    fuse_reply_buf(req, buffer, filled);
    free(buffer);
}

static void read_dir(fuse_req_t req, fuse_ino_t ino, size_t size, off_t after,
                     struct fuse_file_info *fi) {
    (void)fi, list(req, ino, size, after, 0);
}

static void read_dir_plus(fuse_req_t req, fuse_ino_t ino, size_t size, off_t after,
                          struct fuse_file_info *fi) {
    (void)fi, list(req, ino, size, after, 1);
}

static void stat_fs(fuse_req_t req, fuse_ino_t ino) {
    (void)ino;
    struct statvfs st = {.f_bsize = 4096,
                         .f_frsize = 4096,
                         .f_blocks = 1 << 24,
                         .f_bfree = 1 << 24,
                         .f_bavail = 1 << 24,
                         .f_files = 1 << 30,
                         .f_ffree = 1 << 30,
                         .f_namemax = 255};
    fuse_reply_statfs(req, &st);
}

static void no_attribute(fuse_req_t req, fuse_ino_t ino, const char *name, size_t size) {
    (void)ino, (void)name, (void)size;
    fuse_reply_err(req, ENOSYS); /* the kernel then stops sending getxattr */
}

int main(int argc, char **argv) {
    static const struct fuse_lowlevel_ops operations = {.lookup = lookup,
                                                        .forget = forget,
                                                        .getattr = getattr,
                                                        .setattr = setattr,
                                                        .readlink = read_link,
                                                        .mknod = make_node,
                                                        .mkdir = make_dir,
                                                        .unlink = remove_name,
                                                        .rmdir = remove_name,
                                                        .symlink = make_link,
                                                        .rename = move,
                                                        .link = hard_link,
                                                        .open = open_file,
                                                        .create = create,
                                                        .read = read_file,
                                                        .write = write_file,
                                                        .release = done,
                                                        .fsync = sync_file,
                                                        .readdir = read_dir,
                                                        .readdirplus = read_dir_plus,
                                                        .statfs = stat_fs,
                                                        .getxattr = no_attribute};
    table = calloc(slots, sizeof *table);
    root.st = (struct stat){
        .st_ino = FUSE_ROOT_ID, .st_mode = S_IFDIR | 0755, .st_nlink = 2, .st_blksize = 4096};
    struct fuse_args args = FUSE_ARGS_INIT(argc - 1, argv);
    struct fuse_session *session = fuse_session_new(&args, &operations, sizeof operations, NULL);
    if (argc < 2 || !session || fuse_session_mount(session, argv[argc - 1])) return 1;
    struct fuse_loop_config *config = fuse_loop_cfg_create();
    fuse_loop_cfg_set_clone_fd(config, 1);
    return fuse_session_loop_mt(session, config) != 0;
}
