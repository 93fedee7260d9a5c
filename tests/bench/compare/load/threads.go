// The CPU time of the nodes' threads, grouped by name.

package main

import (
	"os"
	"path/filepath"
	"strings"
)

type thread struct {
	name    string
	seconds float64
}

// A threadGroup is the threads of all nodes whose names differ at most in a final number.
type threadGroup struct {
	// Threads counts only those that ran.
	Threads      int     `json:"threads"`
	Cores        float64 `json:"cores"`
	BusiestCores float64 `json:"busiest_cores"`
}

// readThreads returns the threads of the nodes by their directories in /proc.
func readThreads() map[string]thread {
	threads := map[string]thread{}
	for _, pid := range nodeIDs() {
		for _, task := range must(filepath.Glob("/proc/" + pid + "/task/*")) {
			// A thread can exit at any time.
			if stat, err := os.ReadFile(task + "/stat"); err == nil {
				threads[task] = parseStat(string(stat))
			}
		}
	}
	return threads
}

// parseStat reads the name, which may contain spaces and parentheses, and the fields utime and stime.
func parseStat(stat string) thread {
	end := strings.LastIndex(stat, ")")
	return thread{stat[strings.Index(stat, "(")+1 : end], sumOfTicks(strings.Fields(stat[end+1:])[11:13])}
}

// groupThreads omits the threads that have exited before the second reading.
func groupThreads(first, last map[string]thread, seconds float64) map[string]threadGroup {
	groups := map[string]threadGroup{}
	for task, one := range last {
		if cores := (one.seconds - first[task].seconds) / seconds; cores > 0 {
			name := strings.TrimRight(one.name, "0123456789-_# ")
			group := groups[name]
			groups[name] = threadGroup{group.Threads + 1, group.Cores + cores, max(group.BusiestCores, cores)}
		}
	}
	return groups
}
