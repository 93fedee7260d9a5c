// The results of a run.

package main

import (
	"fmt"
	"math"
	"os"
	"sort"
)

type latencies struct {
	P50 float64 `json:"p50"`
	P99 float64 `json:"p99"`
	Max float64 `json:"max"`
}

type phaseReport struct {
	Acknowledged      int            `json:"acknowledged"`
	AcknowledgementMs latencies      `json:"acknowledgement_ms"`
	CustomerMs        latencies      `json:"customer_ms"`
	Failures          map[string]int `json:"failures"`
}

type report struct {
	Phases map[string]phaseReport `json:"phases"`
	// The time from the server's kill until the last customer was current.
	CurrentSeconds float64 `json:"current_s"`
	// The deliveries whose customer did not receive the last position.
	Outdated int `json:"outdated"`
	// The positions that the couriers have taken.
	Positions int `json:"positions"`
}

func latenciesOf(samples []float64) latencies {
	if len(samples) == 0 {
		return latencies{}
	}

	sort.Float64s(samples)
	return latencies{P50: samples[len(samples)/2], P99: samples[len(samples)*99/100], Max: samples[len(samples)-1]}
}

func phaseReportOf(r *run, p phase, deliveries []*delivery) phaseReport {
	var acknowledgements, customers []float64

	for _, d := range deliveries {
		for seq := p.first; seq < p.end; seq++ {
			position := d.positions[seq]
			if position.acknowledgedAt == 0 {
				continue
			}
			if position.seenAt == 0 {
				position.seenAt = r.now()
			}

			acknowledgements = append(acknowledgements, 1000*(position.acknowledgedAt-d.dueAt(seq)).Seconds())
			customers = append(customers, 1000*(position.seenAt-d.dueAt(seq)).Seconds())
		}
	}

	return phaseReport{
		Acknowledged:      len(acknowledgements),
		AcknowledgementMs: latenciesOf(acknowledgements),
		CustomerMs:        latenciesOf(customers),
		Failures:          r.failures[p.name],
	}
}

func reportOf(r *run, phases []phase, deliveries []*delivery) report {
	result := report{Phases: map[string]phaseReport{}}
	for _, p := range phases {
		result.Phases[p.name] = phaseReportOf(r, p, deliveries)
	}

	killedAt := seconds(phases[len(phases)-1].first)
	for _, d := range deliveries {
		result.Positions += r.seconds - d.first
		result.CurrentSeconds = math.Max(result.CurrentSeconds, (d.currentAt - killedAt).Seconds())
		if d.seen != r.seconds-1 {
			result.Outdated++
		}
	}
	return result
}

func writeLedger(file string, deliveries []*delivery) {
	var text []byte
	for _, d := range deliveries {
		for seq, p := range d.positions {
			if p.acknowledgedAt != 0 {
				text = fmt.Appendf(text, "%s %d %d %d\n", d.Key, seq, p.partition, p.offset)
			}
		}
	}

	must(os.WriteFile(file, text, 0o600))
}
