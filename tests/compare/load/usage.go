// CPU time and memory, as the kernel reports them in /proc.

package main

import (
	"os"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// The unit of CPU time in /proc (USER_HZ).
const ticksPerSecond = 100

type usage struct {
	at time.Duration
	// CPU seconds of the nodes, of this program, of all cores including idle time, and stolen by the hypervisor.
	nodes, own, machine, stolen float64
}

func nodeIDs() []string { return strings.FieldsFunc(*pids, func(r rune) bool { return r == ',' }) }

func readText(path string) string { return string(must(os.ReadFile(path))) }

func sumOfTicks(fields []string) (seconds float64) {
	for _, field := range fields {
		seconds += must(strconv.ParseFloat(field, 64)) / ticksPerSecond
	}
	return seconds
}

func readUsage() usage {
	u := usage{at: now()}
	for _, pid := range nodeIDs() {
		stat := readText("/proc/" + pid + "/stat")
		// The fields utime and stime. The command name before them may contain spaces.
		u.nodes += sumOfTicks(strings.Fields(stat[strings.LastIndex(stat, ")")+1:])[11:13])
	}
	var own syscall.Rusage
	check(syscall.Getrusage(syscall.RUSAGE_SELF, &own))
	u.own = float64(own.Utime.Nano()+own.Stime.Nano()) / 1e9
	// The fields user, nice, system, idle, iowait, irq, softirq and steal.
	machine := strings.Fields(readText("/proc/stat"))[1:9]
	u.machine, u.stolen = sumOfTicks(machine), sumOfTicks(machine[7:])
	return u
}

// residentBytes returns the resident memory of all nodes.
func residentBytes() (total int) {
	for _, pid := range nodeIDs() {
		total += must(strconv.Atoi(strings.Fields(readText("/proc/" + pid + "/statm"))[1])) * os.Getpagesize()
	}
	return total
}
