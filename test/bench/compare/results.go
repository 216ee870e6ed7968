//go:build linux

package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"math"
	"os"
	"path/filepath"
	"slices"

	"github.com/oncemq/oncemq/test/internal/stats"
)

// A subject is what a row measures: a broker, a reference, or a point of an axis.
const (
	oncemq       = "OnceMQ"
	kafka        = "Kafka"
	kafkaFlush   = "Kafka, flush.messages=1"
	rawDisk      = "raw disk"
	bareWAL      = "bare WAL"
	bareSendfile = "bare sendfile"
	notIdem      = "OnceMQ, not idempotent"
)

// A measure is a quantity and its unit.
const (
	recordRate   = "records/s"
	throughput   = "MiB/s"
	p50          = "p50, ms"
	readP50      = "p50 until read, ms"
	fastest      = "minimum, ms"
	p99          = "p99, ms"
	p999         = "p99.9, ms"
	cpuShare     = "CPU, % of a core"
	cpuPerGiB    = "CPU, s/GiB"
	cpuPerRecord = "CPU, µs/record"
	setupCPU     = "CPU to set up, ms"
	syncTime     = "sync, ms"
	roundTrip    = "round trip, ms"
	readyTime    = "ready, ms"
	resident     = "resident memory, MiB"
	walSize      = "WAL, MiB"
	diskSize     = "on disk, MiB"
	fileCount    = "files"
	elapsedTime  = "time, s"
	compilerCPU  = "compiler CPU, µs/record"
	batchSize    = "mean batch, KiB"
	totalCPU     = "CPU with kernel threads, µs/record"
	diskRead     = "read from disk, MiB"
	clientCPU    = "client CPU, s/GiB"
)

// sample is one run's value of each measure.
type sample map[string]float64

// raiseTo gives each measure the higher of its values in s and other.
func (s sample) raiseTo(other sample) {
	for measure, x := range other {
		s[measure] = max(s[measure], x)
	}
}

// values holds one value per run, by subject and measure.
type values map[string]map[string][]float64

// add appends a run. It drops values that JSON cannot hold, which then count as not measured.
func (v values) add(subject string, s sample) {
	if v[subject] == nil {
		v[subject] = make(map[string][]float64)
	}
	for measure, x := range s {
		if !math.IsNaN(x) && !math.IsInf(x, 0) {
			v[subject][measure] = append(v[subject][measure], x)
		}
	}
}

// median returns NaN if the measure has no value.
func (v values) median(subject, measure string) float64 { return median(v[subject][measure]) }

func median(xs []float64) float64 {
	if len(xs) == 0 {
		return math.NaN()
	}
	return stats.Median(xs)
}

// print writes a line with the medians of each subject.
func (v values) print(out io.Writer) {
	for _, subject := range slices.Sorted(maps.Keys(v)) {
		fmt.Fprintf(out, "  %-24s", subject)
		for _, measure := range slices.Sorted(maps.Keys(v[subject])) {
			fmt.Fprintf(out, " [%s] %s", measure, cell(v, subject, measure))
		}
		fmt.Fprintln(out)
	}
}

// result is the latest measurement of a row.
type result struct {
	Conditions conditions `json:"conditions"`
	// StolenPercent is the fraction of all CPU time that a VM's host took during the row.
	StolenPercent int `json:"stolen_percent"`
	// Failed means that some runs failed. Values has the others.
	Failed bool   `json:"failed,omitempty"`
	Values values `json:"values"`
}

// results holds the result of each row, by its name.
type results map[string]result

func resultsFile(docs string) string { return filepath.Join(docs, "benchmarks.json") }

// loadResults returns the saved results, which are empty before the first run.
func loadResults(docs string) (results, error) {
	saved := results{}
	text, err := os.ReadFile(resultsFile(docs))
	if errors.Is(err, fs.ErrNotExist) {
		return saved, nil
	}
	if err == nil {
		err = json.Unmarshal(text, &saved)
	}
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", resultsFile(docs), err)
	}
	return saved, nil
}

func (r results) save(docs string) error {
	text, err := json.MarshalIndent(r, "", " ")
	if err != nil {
		return fmt.Errorf("encode results: %w", err)
	}
	return replaceFile(resultsFile(docs), append(text, '\n'))
}

// replaceFile writes a file under another name first, so that a full disk leaves the old one.
func replaceFile(name string, content []byte) error {
	temporary := name + ".tmp"
	if err := os.WriteFile(temporary, content, 0o644); err != nil {
		return errors.Join(err, os.RemoveAll(temporary))
	}
	return os.Rename(temporary, name)
}
