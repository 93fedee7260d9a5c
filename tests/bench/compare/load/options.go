// The command line.

package main

import (
	"flag"
	"fmt"
	"os"
	"time"
)

const (
	replicationFactor = 3
	// A broker remembers the last five batches of an idempotent producer.
	idempotentWindow = 5
	// A paced connection sends regardless of responses, up to this number of requests in flight.
	pacedWindow = 256
	setupLimit  = 90 * time.Second
	// After the run, a request counts as unanswered if its response takes longer than a client's default timeout.
	drainLimit = 30 * time.Second
)

var (
	boot       = flag.String("boot", "", "comma-separated addresses of the nodes (required)")
	isNats     = flag.Bool("nats", false, "publish to NATS JetStream, with one stream per partition")
	isFloor    = flag.Bool("floor", false, "send to the floor, which has one address and no topics")
	topic      = flag.String("topic", "load", "the topic, which is created if it does not exist")
	partitions = flag.Int("partitions", 12, "partitions of the topic")
	synced     = flag.Bool("synced", false, "create the topic with flush.messages=1")
	indexed    = flag.Bool("indexed", false, "create the topic with Floe's key index, and give each record a key")
	ca         = flag.String("ca", "", "connect with TLS, and trust the certificate authority in this PEM file")
	idempotent = flag.Bool("idempotent", false, "give each connection a producer id and send sequence numbers")
	conns      = flag.Int("conns", 12, "connections")
	window     = flag.Int("window", 5, "requests in flight on each connection of a flood")
	spread     = flag.Int("spread", 1, "partitions in each request of a flood")
	hot        = flag.Int("hot", 0, "send four fifths of a flood's batches to this many of the partitions")
	records    = flag.Int("records", 1, "records in a batch")
	size       = flag.Int("size", 1024, "bytes in a record's value, at least 8")
	codec      = flag.String("codec", "", "none, gzip, snappy, lz4 or zstd: send JSON records of 150 bytes with this compression")
	rate       = flag.Int("rate", 0, "requests a second over all connections; 0 floods")
	readers    = flag.Int("readers", 0, "consumer groups that read the new records")
	fill       = flag.Float64("fill", 0, "end the run when this many GB are acknowledged")
	catchUp    = flag.Bool("catch-up", false, "read the topic's existing records, and end the run when all are read")
	warm       = flag.Float64("warm", 3, "seconds of load before the measurement")
	seconds    = flag.Float64("seconds", 10, "seconds of measurement; the time limit with -fill or -catch-up")
	stepped    = flag.Bool("stepped", false, "print a line after each step of the run, and wait for an empty line")
	pids       = flag.String("pids", "", "comma-separated ids of the processes whose CPU time and memory are reported")
	devices    = flag.String("devices", "", "comma-separated names of the block devices whose writes are reported")
	deletes    = flag.Bool("delete", false, "delete the topic instead of sending a load")

	couriers = flag.Int("couriers", 0, "send one position a second for this many couriers to a new topic, with franz-go")
	goal     = flag.Duration("goal", 250*time.Millisecond, "with -cut-short: the limit of the p99 latency")
	cutShort = flag.Bool("cut-short", false, "with -couriers: end the run once it can no longer meet -goal")

	keys     = flag.Int("keys", 0, "use this many distinct keys in an existing topic, with one connection per partition")
	writes   = flag.Int("writes", 0, "with -keys: end before the write with this number")
	from     = flag.Int("from", 0, "with -keys: begin at the write with this number")
	random   = flag.Bool("random", false, "with -keys: overwrite the keys in a random order, and not in turn")
	verify   = flag.Bool("verify", false, "with -keys: check that every key has its last value after -writes writes")
	watchers = flag.Int("watchers", 0, "with -keys: watch the keys over this many connections to the HTTP address -boot")
	stalled  = flag.Bool("stalled", false, "with -watchers: stop reading after the first event")
)

func parseOptions() {
	flag.Parse()
	if problem := invalidOption(); problem != "" {
		fmt.Fprintf(os.Stderr, "load: %s; see -help\n", problem)
		os.Exit(2)
	}
	if *codec != "" {
		*size = positionBytes
	}
}

func invalidOption() string {
	_, isKnownCodec := codecs[*codec]
	switch {
	case flag.NArg() > 0:
		return fmt.Sprintf("unexpected argument %q", flag.Arg(0))
	case *boot == "":
		return "-boot is required"
	case min(*partitions, *conns, *window, *spread, *records) < 1 || *seconds <= 0:
		return "-partitions, -conns, -window, -spread, -records and -seconds must be positive"
	case min(*rate, *readers) < 0 || min(*warm, *fill) < 0:
		return "-rate, -readers, -warm and -fill must not be negative"
	case *size < stampBytes:
		return "-size must be at least 8"
	case *idempotent && *window > idempotentWindow:
		return "-idempotent allows a -window of at most 5"
	case *isNats && (*isFloor || *idempotent || *synced || *records > 1 || *spread > 1):
		return "-nats excludes -floor, -idempotent, -synced, -records and -spread"
	case (*isNats || *isFloor) && (*readers > 0 || *catchUp):
		return "-readers and -catch-up need a Kafka broker"
	case *codec != "" && (!isKnownCodec || *readers > 0 || *isNats || *keys > 0):
		return "-codec must be none, gzip, snappy, lz4 or zstd, and excludes -readers, -nats and -keys"
	case *hot < 0 || *hot > 0 && (*rate > 0 || *idempotent || *isNats || *spread > hotPerCold+1):
		return "-hot must not be negative, excludes -rate, -idempotent and -nats, and allows a -spread of at most 5"
	case *indexed && (*isNats || *isFloor || *codec != "" || *records > 1):
		return "-indexed excludes -nats, -floor, -codec and -records"
	case *ca != "" && (*isNats || *isFloor || *keys > 0):
		return "-ca excludes -nats, -floor and -keys"
	case *catchUp && *fill > 0:
		return "-catch-up excludes -fill"
	case *couriers < 0 || *couriers == 0 && *cutShort:
		return "-couriers must not be negative, and -cut-short needs it"
	case *couriers > 0 && (*readers == 0 || *keys > 0 || *rate > 0 || *fill > 0 || *catchUp || *stepped):
		return "-couriers needs -readers, and excludes -keys, -rate, -fill, -catch-up and -stepped"
	case min(*keys, *writes, *from, *watchers) < 0:
		return "-keys, -writes, -from and -watchers must not be negative"
	case *keys == 0 && (*writes > 0 || *from > 0 || *random || *verify || *watchers > 0):
		return "-writes, -from, -random, -verify and -watchers need -keys"
	case *stalled && *watchers == 0:
		return "-stalled needs -watchers"
	case *keys > 0 && (*isNats || *isFloor || *idempotent || *synced || *catchUp || *readers > 0 || *fill > 0):
		return "-keys excludes -nats, -floor, -idempotent, -synced, -catch-up, -readers and -fill"
	case *keys > 0 && (*size < numberBytes || *rate > 0 && *partitions > 1):
		return "-keys needs a -size of at least 16, and with -rate it needs -partitions 1"
	}
	return ""
}

func inFlightMax() int {
	switch {
	case *rate == 0:
		return *window
	case *idempotent:
		return idempotentWindow
	}
	return pacedWindow
}

func duration(seconds float64) time.Duration {
	return time.Duration(seconds * float64(time.Second))
}
