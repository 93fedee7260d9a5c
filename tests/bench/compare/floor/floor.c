// The floor: the least work that any broker with synced, threefold replication must do.
//
// The leader reads requests, sends them to two followers, and responds when all three processes have written them once
// with a sync. It only counts requests: there is no parsing, checksum, index, Raft or second write. No real broker can
// reach its CPU time, which makes it a lower bound for scripts/bench compare.
//
//   floor DIR PORT
//
// When it is ready, it prints "ready:" and the ids of its three processes. The followers exit with the leader.
// DIR must be on a file system that supports O_DIRECT.
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <err.h>
#include <fcntl.h>
#include <netinet/tcp.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/uio.h>
#include <unistd.h>

enum {
  FOLLOWERS = 2,
  BLOCK_BYTES = 4096,
  BUFFER_BYTES = 4 << 20,
  JOURNAL_BYTES = 256 << 20,
  SOCKETS_MAX = 20000,
  EVENTS_MAX = 1024,
};

// The bytes of one round: everything that the ready clients have sent.
static char *buffer;

// The position of each client in its stream of length-prefixed requests, indexed by socket.
static struct client {
  unsigned length, length_bytes, bytes_left, unanswered;
} clients[SOCKETS_MAX];

// A successful ProduceResponse, version 7, for one partition of the topic "t".
static const char RESPONSE[] = {0, 0, 0, 49, 0, 0, 0, 1, 0, 0, 0, 1, 0, 1, 't', 0, 0, 0, 1, [52] = 0};

// Fills the file, so that later writes need not allocate blocks or sync metadata.
static int create_journal(const char *directory, int node) {
  char path[4096];
  snprintf(path, sizeof path, "%s/%d", directory, node);
  int file = open(path, O_CREAT | O_WRONLY | O_DIRECT | O_DSYNC, 0600);
  if (file < 0) err(1, "%s", path);
  for (off_t at = 0; at < JOURNAL_BYTES; at += BUFFER_BYTES)
    if (pwrite(file, buffer, BUFFER_BYTES, at) != BUFFER_BYTES) err(1, "%s", path);
  return file;
}

// Writes the buffer with a sync. The journal is a ring.
static void store(int journal, ssize_t size) {
  static off_t at;
  size = (size + BLOCK_BYTES - 1) / BLOCK_BYTES * BLOCK_BYTES;
  if (at + size > JOURNAL_BYTES) at = 0;
  if (pwrite(journal, buffer, size, at) != size) err(1, "writing the journal");
  at += size;
}

static int without_delay(int socket) {
  if (socket < 0) err(1, "opening a connection");
  setsockopt(socket, IPPROTO_TCP, TCP_NODELAY, &(int){1}, sizeof(int));
  return socket;
}

static void watch(int events, int socket) {
  if (socket >= SOCKETS_MAX) errx(1, "too many connections");
  clients[socket] = (struct client){0};
  if (epoll_ctl(events, EPOLL_CTL_ADD, socket, &(struct epoll_event){EPOLLIN, {.fd = socket}})) err(1, "epoll_ctl");
}

static void count_requests(struct client *client, const unsigned char *bytes, size_t size) {
  while (size) {
    if (!client->bytes_left) {
      client->length = client->length << 8 | *bytes++;
      size--;
      if (++client->length_bytes == 4) {
        client->bytes_left = client->length;
        client->length = client->length_bytes = 0;
      }
      continue;
    }
    size_t step = size < client->bytes_left ? size : client->bytes_left;
    bytes += step;
    size -= step;
    client->bytes_left -= step;
    if (!client->bytes_left) client->unanswered++;
  }
}

static void follow(int leader, int journal) {
  unsigned size;
  while (recv(leader, &size, 4, MSG_WAITALL) == 4 && recv(leader, buffer, size, MSG_WAITALL) == size) {
    store(journal, size);
    if (write(leader, "", 1) != 1) break;
  }
}

static void replicate(const int *followers, int journal, unsigned size) {
  for (int node = 0; node < FOLLOWERS; node++)
    if (writev(followers[node], (struct iovec[]){{&size, 4}, {buffer, size}}, 2) != 4 + size) err(1, "replicating");
  store(journal, size);
  for (int node = 0; node < FOLLOWERS; node++)
    if (read(followers[node], &(char){0}, 1) != 1) errx(1, "a follower has exited");
}

static void lead(int listener, const int *followers, int journal) {
  int events = epoll_create1(0);
  watch(events, listener);
  for (;;) {
    struct epoll_event ready[EVENTS_MAX];
    int count = epoll_wait(events, ready, EVENTS_MAX, -1);
    unsigned size = 0;
    for (int i = 0; i < count && size < BUFFER_BYTES; i++) {
      int socket = ready[i].data.fd;
      if (socket == listener) {
        watch(events, without_delay(accept(listener, nullptr, nullptr)));
        continue;
      }
      ssize_t received = read(socket, buffer + size, BUFFER_BYTES - size);
      if (received <= 0) {
        close(socket);
        continue;
      }
      count_requests(&clients[socket], (unsigned char *)buffer + size, received);
      size += received;
    }
    if (!size) continue;
    replicate(followers, journal, size);
    for (int i = 0; i < count; i++)
      for (int socket = ready[i].data.fd; clients[socket].unanswered; clients[socket].unanswered--)
        send(socket, RESPONSE, sizeof RESPONSE, 0);
  }
}

int main(int count, char **arguments) {
  if (count != 3) errx(2, "usage: floor DIR PORT");
  const char *directory = arguments[1];
  signal(SIGPIPE, SIG_IGN);
  buffer = aligned_alloc(BLOCK_BYTES, BUFFER_BYTES);
  if (!buffer) err(1, "allocating the buffer");
  memset(buffer, 0, BUFFER_BYTES);

  struct sockaddr_in address = {
      .sin_family = AF_INET, .sin_port = htons(atoi(arguments[2])), .sin_addr = {htonl(INADDR_LOOPBACK)}};
  int listener = socket(AF_INET, SOCK_STREAM, 0);
  setsockopt(listener, SOL_SOCKET, SO_REUSEADDR, &(int){1}, sizeof(int));
  if (bind(listener, (void *)&address, sizeof address) || listen(listener, 4096)) err(1, "port %s", arguments[2]);

  int followers[FOLLOWERS], ids[FOLLOWERS];
  for (int node = 0; node < FOLLOWERS; node++) {
    int journal = create_journal(directory, node);
    if ((ids[node] = fork()) < 0) err(1, "fork");
    if (!ids[node]) {
      close(listener);
      int leader = without_delay(socket(AF_INET, SOCK_STREAM, 0));
      if (connect(leader, (void *)&address, sizeof address)) err(1, "connecting to the leader");
      follow(leader, journal);
      return 0;
    }
    close(journal);
    followers[node] = without_delay(accept(listener, nullptr, nullptr));
  }
  int journal = create_journal(directory, FOLLOWERS);
  printf("ready: %d %d %d\n", getpid(), ids[0], ids[1]);
  fflush(stdout);
  lead(listener, followers, journal);
}
