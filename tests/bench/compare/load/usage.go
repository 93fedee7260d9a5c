// CPU time, memory and disk writes, as the kernel reports them in /proc and /sys.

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

// The unit of sizes in /sys/class/block, whatever the device.
const sectorBytes = 512

type usage struct {
	at time.Duration
	// CPU seconds of the nodes, of this program, of all cores including idle time, and stolen by the hypervisor.
	nodes, own, machine, stolen float64
	// The totals of all -devices.
	writtenBytes, writes float64
	threads              map[string]thread
}

func commaSeparated(list string) []string {
	return strings.FieldsFunc(list, func(r rune) bool { return r == ',' })
}

func nodeIDs() []string { return commaSeparated(*pids) }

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
		u.nodes += parseStat(readText("/proc/" + pid + "/stat")).seconds
	}
	for _, device := range commaSeparated(*devices) {
		fields := strings.Fields(readText("/sys/class/block/" + device + "/stat"))
		u.writes += must(strconv.ParseFloat(fields[4], 64))
		u.writtenBytes += must(strconv.ParseFloat(fields[6], 64)) * sectorBytes
	}
	u.threads = readThreads()
	var own syscall.Rusage
	check(syscall.Getrusage(syscall.RUSAGE_SELF, &own))
	u.own = float64(own.Utime.Nano()+own.Stime.Nano()) / 1e9
	// The fields user, nice, system, idle, iowait, irq, softirq and steal.
	machine := strings.Fields(readText("/proc/stat"))[1:9]
	u.machine, u.stolen = sumOfTicks(machine), sumOfTicks(machine[7:])
	return u
}

// since returns the cores that the nodes and this program have used, and the share of all CPU time that was stolen.
func (u usage) since(first usage) (nodeCores, ownCores, stolenShare float64) {
	if u.machine > first.machine {
		stolenShare = (u.stolen - first.stolen) / (u.machine - first.machine)
	}
	elapsed := (u.at - first.at).Seconds()
	return (u.nodes - first.nodes) / elapsed, (u.own - first.own) / elapsed, stolenShare
}

// residentBytes returns the resident memory of all nodes.
func residentBytes() (total int) {
	for _, pid := range nodeIDs() {
		total += must(strconv.Atoi(strings.Fields(readText("/proc/" + pid + "/statm"))[1])) * os.Getpagesize()
	}
	return total
}
