/* Runs processes that share one CPU as if each had a core of its own. Needs Linux with glibc, and LD_PRELOAD.
 *
 * The clock. All attached processes read one virtual clock. Its keeper has the lowest priority on their CPU, so it runs
 * when they are all blocked, and moves the clock to the next alarm. A role's CPU time keeps the role busy for as much
 * virtual time, which it sleeps off before it polls or writes to a socket. Requests therefore queue and share work as
 * on separate cores. The clients' CPU time is free.
 *
 * A role's view. Its clocks include the time that it has yet to sleep off. Its process CPU time omits the overhead,
 * which is this library's waiting and the copying to and from files in memory. The ratio of the two is thus the
 * utilisation that the benchmark reports. The clocks advance only at polls, socket writes and file calls.
 *
 * Files. The cluster's folder has a subfolder for each kind of storage. "nfs" appears in the mount table as NFS, and is
 * as slow as FSx in bench/many_nodes/file_server.py. "volume" has the latency of gp3 in bench/many_nodes/wals.py,
 * but enough throughput for a busy leader. Neither has a queue that processes share. Raylog's own latency model delays
 * "bucket". Files are also modelled in real time.
 */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <math.h>
#include <netinet/in.h>
#include <pthread.h>
#include <semaphore.h>
#include <signal.h>
#include <stdarg.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/mman.h>
#include <sys/resource.h>
#include <sys/time.h>
#include <sys/times.h>
#include <sys/uio.h>
#include <unistd.h>

#define REAL(name) ({ static __typeof__(name) *found; if (!found) found = dlsym(RTLD_NEXT, #name); found; })
#define ROLES_MAX 64
#define THREADS_MAX 4096
#define STEP_S_MAX 0.0002     /* bounds the error if Linux runs the keeper although a process is runnable */
#define AHEAD_S_MAX 0.0005    /* a role may run this far ahead of the clock, which saves context switches */
#define TURN_S 0.001          /* how long another thread computes before the event loop gets its turn */
#define PACKET_BYTES 100      /* TCP's and IP's headers for each write, and its acknowledgement */
#define MIB 1048576.0
#define KEPT_WRITES 384       /* of up to 512 KiB each */
#define RECYCLED_BYTES_MIN (256 << 10)
#define VOLUME_BYTES_S (500 * MIB)

/* In the order of Counts in plan.py. */
enum { OVERHEAD_S, POLLS, SOCKET_WRITES, BETWEEN_ZONES_BYTES, RING_WRITES, WAL_WRITES, RING_READS, WAL_READS,
       FENCE_READS, WRITTEN_BYTES, READ_BYTES, BUCKET_BYTES, COUNTERS };
typedef enum { ELSEWHERE, NFS, VOLUME, BUCKET } Storage;
typedef struct { _Atomic double at_s; pid_t pid, tid; } Alarm;

static struct {
    _Atomic double now_s;
    _Atomic bool is_running;
    _Atomic int threads;
    bool is_virtual;
    double wall_offset_s, counts[ROLES_MAX][COUNTERS];
    Alarm alarms[THREADS_MAX];
} *shared;

static char folder[PATH_MAX / 2];
static bool is_virtual;
static double clock_factor = 1, round_trip_s;
static int client_port;
static double *counts; /* NULL unless this process is a role */
static _Atomic double busy_until_s;
static pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER;
static __thread bool is_event_loop;
static __thread double accounted_cpu_s, unsynced_bytes;
static __thread Alarm *own_alarm;

/* Clocks and alarms */

static double to_seconds(const struct timespec *time) { return time->tv_sec + time->tv_nsec / 1e9; }

static struct timespec to_timespec(double seconds) {
    return (struct timespec){seconds, (seconds - floor(seconds)) * 1e9};
}

static double real_s(clockid_t clock) {
    struct timespec time;
    REAL(clock_gettime)(clock, &time);
    return to_seconds(&time);
}

static double shared_now_s(void) { return is_virtual ? shared->now_s : real_s(CLOCK_MONOTONIC); }
static double own_now_s(void) { return fmax(shared_now_s(), busy_until_s); }
static double own_cpu_s(void) { return real_s(CLOCK_PROCESS_CPUTIME_ID) - counts[OVERHEAD_S]; }

/* Convert a time on one of this process's clocks to the shared clock. */
static double shared_time_s(clockid_t clock, const struct timespec *time) {
    return clock == CLOCK_REALTIME ? to_seconds(time) - shared->wall_offset_s : to_seconds(time) / clock_factor;
}

/* From this time on, the keeper interrupts the thread's system calls, and holds the clock until the alarm is reset to
 * 0. It repeats the signal, so one that arrives just before the call is not lost. */
static void set_alarm(double at_s) {
    if (!own_alarm) {
        int index = shared->threads++;
        if (index >= THREADS_MAX) abort();
        own_alarm = &shared->alarms[index];
        own_alarm->pid = getpid();
        own_alarm->tid = gettid();
    }
    own_alarm->at_s = at_s;
}

static void on_alarm(int signal) { (void)signal; }

static void sleep_until(double at_s) {
    if (!is_virtual) {
        struct timespec time = to_timespec(at_s);
        while (REAL(clock_nanosleep)(CLOCK_MONOTONIC, TIMER_ABSTIME, &time, NULL) == EINTR) continue;
        return;
    }
    set_alarm(at_s);
    while (shared->now_s < at_s) pause();
    set_alarm(0);
}

/* Accounting */

static void count(int counter, double amount) {
    pthread_mutex_lock(&mutex);
    counts[counter] += amount;
    pthread_mutex_unlock(&mutex);
}

static double take_thread_cpu_s(void) {
    double before_s = accounted_cpu_s;
    accounted_cpu_s = real_s(CLOCK_THREAD_CPUTIME_ID);
    return accounted_cpu_s - before_s;
}

static void discount(void) { count(OVERHEAD_S, take_thread_cpu_s()); }

static void occupy(double seconds) {
    pthread_mutex_lock(&mutex);
    busy_until_s = own_now_s() + seconds;
    pthread_mutex_unlock(&mutex);
}

/* Keep the role busy for this thread's latest CPU time. Because of the GIL, all its threads share one core. A long
 * computation in another thread, such as a slot's checksum, takes turns with the event loop. */
static void charge(void) {
    double used_s = take_thread_cpu_s();
    if (!is_virtual) return;
    for (; !is_event_loop && used_s > TURN_S; used_s -= TURN_S) {
        occupy(TURN_S);
        sleep_until(busy_until_s + TURN_S);
        discount();
    }
    occupy(used_s);
}

static bool is_far_ahead(void) { return is_virtual && busy_until_s > shared->now_s + AHEAD_S_MAX; }

/* The interface of virtual_time.py */

static void attach(const char *cluster_folder) {
    char path[PATH_MAX];
    snprintf(folder, sizeof folder, "%s", cluster_folder);
    snprintf(path, sizeof path, "%s/clock", folder);
    int fd = open(path, O_RDWR | O_CREAT | O_CLOEXEC, 0600);
    if (fd < 0 || ftruncate(fd, sizeof *shared)) abort();
    shared = mmap(NULL, sizeof *shared, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
    if (shared == MAP_FAILED) abort();
    close(fd);
    sigaction(SIGURG, &(struct sigaction){.sa_handler = on_alarm}, NULL);
    is_event_loop = true;
}

void attach_clients(const char *cluster_folder, bool in_virtual_time, double factor) {
    attach(cluster_folder);
    shared->now_s = real_s(CLOCK_MONOTONIC);
    shared->wall_offset_s = real_s(CLOCK_REALTIME) - shared->now_s;
    shared->is_virtual = is_virtual = in_virtual_time;
    clock_factor = factor;
}

void attach_role(const char *cluster_folder, int index, int port, double trip_s) {
    if (index >= ROLES_MAX) abort();
    attach(cluster_folder);
    is_virtual = shared->is_virtual;
    client_port = port;
    round_trip_s = trip_s;
    srand48(index);
    take_thread_cpu_s();
    counts = shared->counts[index];
}

double read_count(int index, int counter) { return shared->counts[index][counter]; }
void set_running(bool is_running) { shared->is_running = is_running; }

/* Advance the clock while it is set to run. It never runs faster than real time, so a real wait, as for a page from the
 * disk, does not turn into a long pause. */
void keep_time(void) {
    if (sched_setscheduler(0, SCHED_IDLE, &(struct sched_param){0})) abort();
    for (double advanced_s = 0; shared->is_running; sched_yield()) {
        Alarm *first = NULL;
        double next_s = shared->now_s + STEP_S_MAX;
        for (int index = 0, threads = shared->threads; index < threads; index++) {
            double at_s = shared->alarms[index].at_s;
            if (at_s && at_s < next_s) first = &shared->alarms[index], next_s = at_s;
        }
        if (real_s(CLOCK_MONOTONIC) - advanced_s < next_s - shared->now_s) continue;
        advanced_s = real_s(CLOCK_MONOTONIC);
        shared->now_s = fmax(shared->now_s, next_s);
        if (first && tgkill(first->pid, first->tid, SIGURG)) first->at_s = 0; /* its process has exited */
    }
}

/* Reading the time */

int clock_gettime(clockid_t clock, struct timespec *time) {
    bool is_monotonic = clock == CLOCK_MONOTONIC || clock == CLOCK_MONOTONIC_COARSE || clock == CLOCK_BOOTTIME;
    if (is_virtual && is_monotonic) *time = to_timespec(own_now_s() * clock_factor);
    else if (is_virtual && clock == CLOCK_REALTIME) *time = to_timespec(own_now_s() + shared->wall_offset_s);
    else if (counts && clock == CLOCK_PROCESS_CPUTIME_ID) *time = to_timespec(own_cpu_s());
    else return REAL(clock_gettime)(clock, time);
    return 0;
}

int getrusage(__rusage_who_t who, struct rusage *usage) {
    int result = REAL(getrusage)(who, usage);
    if (counts && who == RUSAGE_SELF) {
        struct timespec used = to_timespec(own_cpu_s());
        TIMESPEC_TO_TIMEVAL(&usage->ru_utime, &used);
        usage->ru_stime = (struct timeval){0};
    }
    return result;
}

clock_t times(struct tms *used) {
    clock_t ticks = REAL(times)(used);
    if (counts) used->tms_utime = own_cpu_s() * sysconf(_SC_CLK_TCK), used->tms_stime = 0;
    return ticks;
}

/* Waiting */

int clock_nanosleep(clockid_t clock, int flags, const struct timespec *time, struct timespec *left) {
    if (!is_virtual) return REAL(clock_nanosleep)(clock, flags, time, left);
    if (counts) charge();
    sleep_until(flags & TIMER_ABSTIME ? shared_time_s(clock, time) : own_now_s() + to_seconds(time) / clock_factor);
    return 0;
}

/* Python's locks and queues wait here if they have a timeout. */
int sem_clockwait(sem_t *semaphore, clockid_t clock, const struct timespec *deadline) {
    if (!is_virtual) return REAL(sem_clockwait)(semaphore, clock, deadline);
    double until_s = shared_time_s(clock, deadline);
    int result = sem_trywait(semaphore);
    set_alarm(until_s);
    while (result && shared->now_s < until_s) result = sem_wait(semaphore);
    set_alarm(0);
    if (result) errno = ETIMEDOUT;
    return result;
}

/* So do those of a Python that was built for an older glibc. */
int sem_timedwait(sem_t *semaphore, const struct timespec *deadline) {
    return sem_clockwait(semaphore, CLOCK_REALTIME, deadline);
}

/* A thread waits here for the GIL, and demands it after the timeout. That must take real time, because the clock stands
 * while the GIL's holder runs. The timeout is long, because the holder may be waiting for the shared CPU. */
int pthread_cond_timedwait(pthread_cond_t *condition, pthread_mutex_t *held, const struct timespec *deadline) {
    if (!is_virtual) return REAL(pthread_cond_timedwait)(condition, held, deadline);
    struct timespec later = to_timespec(real_s(CLOCK_MONOTONIC) + 0.025);
    return pthread_cond_clockwait(condition, held, CLOCK_MONOTONIC, &later);
}

static int poll_until(int fd, struct epoll_event *events, int events_max, double until_s) {
    int found;
    set_alarm(until_s);
    do found = REAL(epoll_pwait)(fd, events, events_max, shared->now_s < until_s ? -1 : 0, NULL);
    while (found < 0 && errno == EINTR);
    set_alarm(0);
    return found;
}

/* Poll again, and keep the events that were already found, because an edge-triggered one is not reported twice. */
static int add_new_events(int fd, struct epoll_event *events, int found, int events_max) {
    struct epoll_event later[events_max];
    int earlier = found;
    for (int new = 0, total = poll_until(fd, later, events_max, 0); new < total; new++) {
        int known = 0;
        while (known < earlier && events[known].data.fd != later[new].data.fd) known++;
        if (known < earlier) events[known].events |= later[new].events;
        else if (found < events_max) events[found++] = later[new];
    }
    return found;
}

int epoll_pwait(int fd, struct epoll_event *events, int events_max, int timeout_ms, const sigset_t *mask) {
    if (is_event_loop && counts) count(POLLS, 1), charge();
    if (!is_event_loop || !is_virtual || (!timeout_ms && !is_far_ahead()))
        return REAL(epoll_pwait)(fd, events, events_max, timeout_ms, mask);
    /* The extra 10 ns outweigh rounding, so that the loop finds its timer due. */
    double until_s = timeout_ms < 0 ? INFINITY : own_now_s() + timeout_ms / 1000.0 / clock_factor + 1e-8;
    int found = poll_until(fd, events, events_max, until_s);
    if (shared->now_s >= busy_until_s) return found;
    sleep_until(busy_until_s); /* on its own core, the role would not have been idle yet, and needed no wake-up */
    discount();
    return found < 0 ? found : add_new_events(fd, events, found, events_max);
}

/* Sockets. Each zone has one node, so a TCP connection that is not a client's crosses zones. */

static void before_write(int fd, const struct iovec *parts, size_t part_count) {
    if (!counts || !is_event_loop) return;
    charge();
    struct sockaddr_in own = {0};
    if (!getsockname(fd, (struct sockaddr *)&own, &(socklen_t){sizeof own})) {
        count(SOCKET_WRITES, 1);
        if (own.sin_family == AF_INET && ntohs(own.sin_port) != client_port) {
            count(BETWEEN_ZONES_BYTES, PACKET_BYTES);
            for (size_t index = 0; index < part_count; index++) count(BETWEEN_ZONES_BYTES, parts[index].iov_len);
        }
        if (is_far_ahead()) sleep_until(busy_until_s);
    }
    discount();
}

ssize_t write(int fd, const void *data, size_t size) {
    before_write(fd, &(struct iovec){.iov_len = size}, 1);
    return REAL(write)(fd, data, size);
}

ssize_t writev(int fd, const struct iovec *parts, int part_count) {
    before_write(fd, parts, part_count);
    return REAL(writev)(fd, parts, part_count);
}

ssize_t send(int fd, const void *data, size_t size, int flags) {
    before_write(fd, &(struct iovec){.iov_len = size}, 1);
    return REAL(send)(fd, data, size, flags);
}

ssize_t sendmsg(int fd, const struct msghdr *message, int flags) {
    before_write(fd, message->msg_iov, message->msg_iovlen);
    return REAL(sendmsg)(fd, message, flags);
}

/* Files */

static Storage storage_of(const char *path) {
    size_t length = strlen(folder);
    if (strncmp(path, folder, length)) return ELSEWHERE;
    path += length;
    return !strncmp(path, "/nfs/", 5) ? NFS : !strncmp(path, "/volume/", 8) ? VOLUME
         : !strncmp(path, "/bucket/", 8) ? BUCKET : ELSEWHERE;
}

/* Also store the file's path, for which `path` must have PATH_MAX bytes. */
static Storage storage_of_open(int fd, char *path) {
    char link[32];
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    ssize_t length = readlink(link, path, PATH_MAX - 1);
    path[length < 0 ? 0 : length] = 0;
    return storage_of(path);
}

/* Draw from a log-normal distribution. */
static double draw_s(double p50_ms, double p99_ms) {
    double normal = sqrt(-2 * log(1 - drand48())) * cos(2 * M_PI * drand48());
    return p50_ms / 1000 * pow(p99_ms / p50_ms, normal / 2.326);
}

/* A WAL zeroes its segments only once, so that is no part of the steady state, and takes no time here. */
static bool is_preallocation(const void *data, ssize_t size) {
    static const char zeros[4096];
    return size >= (ssize_t)sizeof zeros && !memcmp(data, zeros, sizeof zeros);
}

/* Free the oldest of a role's large writes to the bucket, which no consumer reads any more, so that the next write
 * reuses its pages. A virtual machine's host may take milliseconds to supply fresh ones, while the clock runs on. */
static void recycle_pages(int fd, off64_t at, ssize_t size) {
    static struct { int fd; off64_t at, size; } kept[KEPT_WRITES];
    static unsigned next;
    if (size < RECYCLED_BYTES_MIN) return;
    pthread_mutex_lock(&mutex);
    __auto_type oldest = kept[next];
    kept[next] = (__typeof__(oldest)){fcntl(fd, F_DUPFD_CLOEXEC, 0), at, size};
    next = (next + 1) % KEPT_WRITES;
    pthread_mutex_unlock(&mutex);
    if (!oldest.size) return;
    REAL(fallocate)(oldest.fd, FALLOC_FL_PUNCH_HOLE | FALLOC_FL_KEEP_SIZE, oldest.at, oldest.size);
    close(oldest.fd);
}

static void after_transfer(int fd, bool is_write, const void *data, off64_t at, ssize_t size, double began_s) {
    char path[PATH_MAX];
    Storage storage = storage_of_open(fd, path);
    if (storage == ELSEWHERE) return;
    if (storage == BUCKET && is_write) recycle_pages(fd, at, size);
    discount();
    if (storage == BUCKET) count(BUCKET_BYTES, size);
    if (storage == VOLUME && is_write && !(data && is_preallocation(data, size))) unsynced_bytes += size;
    if (storage != NFS) return;
    bool is_ring = strstr(path, ".ring"), is_fence = strstr(path, "/fence");
    if (is_write) count(is_ring ? RING_WRITES : WAL_WRITES, 1);
    else count(is_ring ? RING_READS : is_fence ? FENCE_READS : WAL_READS, 1);
    count(is_write ? WRITTEN_BYTES : READ_BYTES, size);
    sleep_until(began_s + (is_write ? draw_s(1.5, 6) : draw_s(0.4, 2)) + 0.0017 * size / MIB + round_trip_s);
}

typedef const struct iovec *Parts;
#define TRANSFER(is_write, buffer, name, parameters, ...)                       \
    ssize_t name parameters {                                                   \
        if (!counts) return REAL(name)(fd, __VA_ARGS__);                        \
        charge();                                                               \
        double began_s = own_now_s();                                           \
        ssize_t done = REAL(name)(fd, __VA_ARGS__);                             \
        if (done >= 0) after_transfer(fd, is_write, buffer, at, done, began_s); \
        return done;                                                            \
    }
TRANSFER(false, NULL, pread64, (int fd, void *data, size_t size, off64_t at), data, size, at)
TRANSFER(false, NULL, preadv64, (int fd, Parts parts, int n, off64_t at), parts, n, at)
TRANSFER(false, NULL, preadv64v2, (int fd, Parts parts, int n, off64_t at, int flags), parts, n, at, flags)
TRANSFER(true, data, pwrite64, (int fd, const void *data, size_t size, off64_t at), data, size, at)
TRANSFER(true, NULL, pwritev64, (int fd, Parts parts, int n, off64_t at), parts, n, at)
TRANSFER(true, NULL, pwritev64v2, (int fd, Parts parts, int n, off64_t at, int flags), parts, n, at, flags)

/* A volume receives a thread's writes when the thread syncs them. */
int fdatasync(int fd) {
    if (unsynced_bytes) {
        charge();
        count(WAL_WRITES, 1);
        count(WRITTEN_BYTES, unsynced_bytes);
        sleep_until(own_now_s() + draw_s(2, 9) + unsynced_bytes / VOLUME_BYTES_S);
        unsynced_bytes = 0;
    }
    return REAL(fdatasync)(fd);
}

/* Reserving space on a file server or in a bucket takes neither the role's CPU time nor this machine's memory. */
int fallocate(int fd, int mode, off_t at, off_t size) {
    char path[PATH_MAX];
    Storage storage = counts ? storage_of_open(fd, path) : ELSEWHERE;
    return storage == NFS || storage == BUCKET ? 0 : REAL(fallocate)(fd, mode, at, size);
}

int open64(const char *path, int flags, ...) {
    va_list rest;
    va_start(rest, flags);
    mode_t mode = __OPEN_NEEDS_MODE(flags) ? va_arg(rest, mode_t) : 0;
    va_end(rest);
    if (!counts) return REAL(open64)(path, flags, mode);
    if (!strcmp(path, "/proc/thread-self/schedstat")) { /* waits for the shared CPU say nothing about the role's load */
        errno = ENOENT;
        return -1;
    }
    char mounts[PATH_MAX];
    snprintf(mounts, sizeof mounts, "%s/mounts", folder);
    if (storage_of(path) != ELSEWHERE) flags &= ~O_DIRECT; /* older kernels reject it for files in memory */
    return REAL(open64)(strcmp(path, "/proc/self/mounts") ? path : mounts, flags, mode);
}
