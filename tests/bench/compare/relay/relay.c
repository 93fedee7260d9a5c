// Relays TCP connections on loopback and delays each direction, like a link between two zones or regions.
//
//   relay [-flow-mb-per-s RATE] ROUND_TRIP_MS PORT:TARGET_PORT...
//
// The flag limits each direction of each connection, as cloud networks limit a single flow.
//
// It prints one line when all ports listen. Unlike netem, it needs neither root nor a kernel module. It shares the
// processors with the nodes, so each direction of a connection is one thread that wakes only to read or to write.

#define _GNU_SOURCE
#include <arpa/inet.h>
#include <err.h>
#include <getopt.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <pthread.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>
#include <sys/prctl.h>
#include <sys/queue.h>
#include <time.h>
#include <unistd.h>

enum { READ_BYTES = 256 << 10, QUEUED_BYTES_MAX = 16 << 20, NS_PER_S = 1000000000 };

struct chunk {
  STAILQ_ENTRY(chunk) link;
  int64_t due_ns;
  ssize_t length;
  char bytes[];
};

// One direction of a connection. It owns its two descriptors.
struct direction {
  int from, to;
  STAILQ_HEAD(, chunk) queue;
  size_t queued_bytes;
  // When a limited flow will have transmitted everything that was read.
  int64_t idle_at_ns;
};

struct route {
  int listener, target_port;
};

static int64_t delay_ns;
// Zero if flows are not limited.
static double ns_per_byte;
static size_t queued_bytes_max = QUEUED_BYTES_MAX;

static int64_t now_ns(void) {
  struct timespec now;
  clock_gettime(CLOCK_MONOTONIC, &now);
  return (int64_t)now.tv_sec * NS_PER_S + now.tv_nsec;
}

static void *allocate(size_t bytes) {
  void *memory = malloc(bytes);
  if (!memory) err(1, "malloc");
  return memory;
}

static void spawn(void *(*run)(void *), void *argument) {
  pthread_t thread;
  if (pthread_create(&thread, nullptr, run, argument)) errx(1, "cannot start a thread");
  pthread_detach(thread);
}

// Returns false at the end of the stream.
static bool receive(struct direction *direction) {
  char buffer[READ_BYTES];
  ssize_t length = read(direction->from, buffer, sizeof buffer);
  if (length <= 0) return false;

  int64_t arrived_ns = now_ns();
  direction->idle_at_ns = MAX(direction->idle_at_ns, arrived_ns) + (int64_t)(length * ns_per_byte);

  struct chunk *chunk = allocate(sizeof *chunk + length);
  chunk->due_ns = direction->idle_at_ns + delay_ns;
  chunk->length = length;
  memcpy(chunk->bytes, buffer, length);

  STAILQ_INSERT_TAIL(&direction->queue, chunk, link);
  direction->queued_bytes += length;
  return true;
}

// Sends the oldest chunk, and returns false if the receiver is gone.
static bool deliver(struct direction *direction) {
  struct chunk *chunk = STAILQ_FIRST(&direction->queue);
  STAILQ_REMOVE_HEAD(&direction->queue, link);
  direction->queued_bytes -= chunk->length;

  bool is_sent = send(direction->to, chunk->bytes, chunk->length, MSG_NOSIGNAL) == chunk->length;
  free(chunk);
  return is_sent;
}

static void *forward(void *argument) {
  struct direction *direction = argument;
  bool is_open = true;

  while (is_open || direction->queued_bytes > 0) {
    if (direction->queued_bytes == 0) {
      is_open = receive(direction);
      continue;
    }

    int64_t wait_ns = STAILQ_FIRST(&direction->queue)->due_ns - now_ns();
    if (wait_ns <= 0) {
      is_open &= deliver(direction);
      continue;
    }

    bool may_read = is_open && direction->queued_bytes < queued_bytes_max;
    struct pollfd input = {.fd = may_read ? direction->from : -1, .events = POLLIN};
    struct timespec timeout = {wait_ns / NS_PER_S, wait_ns % NS_PER_S};
    if (ppoll(&input, 1, &timeout, nullptr) > 0) is_open = receive(direction);
  }

  shutdown(direction->to, SHUT_WR);
  close(direction->from);
  close(direction->to);
  free(direction);
  return nullptr;
}

static void start_direction(int from, int to) {
  setsockopt(to, IPPROTO_TCP, TCP_NODELAY, &(int){1}, sizeof(int));

  struct direction *direction = allocate(sizeof *direction);
  *direction = (struct direction){.from = dup(from), .to = dup(to)};
  STAILQ_INIT(&direction->queue);
  spawn(forward, direction);
}

static struct sockaddr_in loopback(int port) {
  return (struct sockaddr_in){.sin_family = AF_INET, .sin_port = htons(port), .sin_addr = {htonl(INADDR_LOOPBACK)}};
}

static void *serve(void *argument) {
  struct route *route = argument;
  struct sockaddr_in target = loopback(route->target_port);

  int near;
  while ((near = accept(route->listener, nullptr, nullptr)) >= 0) {
    int far = socket(AF_INET, SOCK_STREAM, 0);
    if (connect(far, (struct sockaddr *)&target, sizeof target) == 0) {
      start_direction(near, far);
      start_direction(far, near);
    }
    close(near);
    close(far);
  }
  err(1, "accept");
}

static int listen_on(int port) {
  int listener = socket(AF_INET, SOCK_STREAM, 0);
  setsockopt(listener, SOL_SOCKET, SO_REUSEADDR, &(int){1}, sizeof(int));

  struct sockaddr_in address = loopback(port);
  if (bind(listener, (struct sockaddr *)&address, sizeof address) || listen(listener, 128)) err(1, "port %d", port);
  return listener;
}

static void parse_options(int count, char **arguments) {
  const char *usage = "usage: relay [-flow-mb-per-s RATE] ROUND_TRIP_MS PORT:TARGET_PORT...";
  const struct option options[] = {{"flow-mb-per-s", required_argument, nullptr, 'f'}, {0}};

  int option;
  while ((option = getopt_long_only(count, arguments, "", options, nullptr)) != -1) {
    if (option != 'f') errx(2, "%s", usage);

    char *end;
    double mb_per_s = strtod(optarg, &end);
    if (*end || !(mb_per_s > 0)) errx(2, "invalid rate %s", optarg);
    ns_per_byte = 1e3 / mb_per_s;
  }

  if (count - optind < 2) errx(2, "%s", usage);
  delay_ns = atof(arguments[optind++]) * 1e6 / 2;

  // A limited flow holds only what is on the wire and its next chunk, so that the sender feels the limit.
  if (ns_per_byte > 0) queued_bytes_max = MIN(QUEUED_BYTES_MAX, delay_ns / ns_per_byte + 2 * READ_BYTES);
}

int main(int count, char **arguments) {
  parse_options(count, arguments);

  // By default, the kernel may extend each wait by 50 µs.
  prctl(PR_SET_TIMERSLACK, 1);

  for (int index = optind; index < count; index++) {
    struct route *route = allocate(sizeof *route);
    int port;
    if (sscanf(arguments[index], "%d:%d", &port, &route->target_port) != 2) errx(2, "invalid route %s", arguments[index]);
    route->listener = listen_on(port);
    spawn(serve, route);
  }

  puts("ready");
  fflush(stdout);
  pause();
}
