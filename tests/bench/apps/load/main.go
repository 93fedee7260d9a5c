// Simulates couriers that post once a second and customers that watch them, each with its own token and TLS connection.
//
// It prints each phase's name when the phase begins, so that run.py can inject the fault, and finally a report.
// Latencies start when a position is due, so a stall cannot hide the positions that it delays.
package main

import (
	"encoding/json"
	"flag"
	"fmt"
	"log"
	"os"
	"runtime"
	"runtime/debug"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// Clients connect evenly over this time.
	rampSeconds = 10
	// The end of a phase is not measured, because the next fault can delay its positions.
	gapSeconds = 2
	// What a courier and its customer allocate in a run of the default length.
	heapBytesPerDelivery = 256 << 10
)

type phase struct {
	name       string
	first, end int
}

type run struct {
	began   time.Time
	servers []string
	seconds int
	// The index of the server that a load balancer would choose.
	server atomic.Int32
	phase  atomic.Value

	mutex sync.Mutex
	// The number of failures by phase and cause.
	failures map[string]map[string]int
}

func (r *run) now() time.Duration { return time.Since(r.began) }

func (r *run) sleepUntil(at time.Duration) { time.Sleep(at - r.now()) }

func (r *run) fail(what string, err error) {
	// Network errors begin with their addresses.
	parts := strings.Split(err.Error(), ": ")

	r.mutex.Lock()
	defer r.mutex.Unlock()
	r.failures[r.phase.Load().(string)][what+": "+parts[len(parts)-1]]++
}

func (r *run) addPhase(name string, length int) phase {
	first := r.seconds
	r.seconds += length + gapSeconds
	r.failures[name] = map[string]int{}

	return phase{name: name, first: first, end: first + length}
}

func seconds(count int) time.Duration { return time.Duration(count) * time.Second }

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func readDeliveries(r *run, file string) []*delivery {
	text, err := os.ReadFile(file)
	must(err)

	var deliveries []*delivery
	must(json.Unmarshal(text, &deliveries))

	for index, d := range deliveries {
		d.run = r
		d.first = index % rampSeconds
		d.shift = seconds(index) / time.Duration(len(deliveries))
		d.positions = make([]position, r.seconds)
	}
	return deliveries
}

// prepareHeap keeps collections and page faults out of the run. In a virtual machine, the faults of a new connection
// can take longer than its handshake.
func prepareHeap(deliveries int) {
	size := (32 << 20) + deliveries*heapBytesPerDelivery
	debug.SetGCPercent(-1)
	debug.SetMemoryLimit(2 * int64(size))

	heap := make([]byte, size)
	for at := 0; at < size; at += os.Getpagesize() {
		heap[at] = 1
	}
	runtime.GC()
}

func main() {
	servers := flag.String("servers", "", "the address of the first server, and of its replacement")
	tokens := flag.String("tokens", "", "a JSON file with the key and the two tokens of each delivery")
	ledger := flag.String("ledger", "", "the file that receives all acknowledgements")
	steadySeconds := flag.Int("seconds", 30, "the length of the phase without faults")
	flag.Parse()

	// The generator shares the CPU with Floe, so it does not spin on a second thread.
	runtime.GOMAXPROCS(1)

	r := &run{servers: strings.Split(*servers, ","), failures: map[string]map[string]int{}}
	phases := []phase{r.addPhase("ramp", rampSeconds+2), r.addPhase("steady", *steadySeconds), r.addPhase("leader", 10), r.addPhase("server", 20)}
	deliveries := readDeliveries(r, *tokens)
	prepareHeap(len(deliveries))
	r.phase.Store(phases[0].name)
	r.began = time.Now()

	var couriers sync.WaitGroup
	couriers.Add(len(deliveries))
	for _, d := range deliveries {
		go newCourier(d).ride(&couriers)
		go d.watch()
	}

	for _, p := range phases {
		r.sleepUntil(seconds(p.first))
		r.phase.Store(p.name)
		fmt.Println(p.name)
	}
	r.server.Store(1)

	couriers.Wait()
	time.Sleep(seconds(gapSeconds))

	// The lock stops the customers.
	r.mutex.Lock()
	writeLedger(*ledger, deliveries)
	must(json.NewEncoder(os.Stdout).Encode(reportOf(r, phases, deliveries)))
}
