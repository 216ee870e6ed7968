//go:build linux

package main

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
)

// savedName returns the name under which a row's result is saved. A row of maintenance has a result
// for each rate of payments, such as maintenance-backup@100.
func (cfg config) savedName(r row) string {
	if r.section != maintenance || cfg.maintenance.rate == defaultPaymentRate {
		return r.name
	}
	return fmt.Sprint(r.name, "@", cfg.maintenance.rate)
}

// atOtherRates returns a copy of each row for each of its results at another rate than the default.
func atOtherRates(saved results, of []row) (copies []row) {
	for _, r := range of {
		for _, name := range slices.Sorted(maps.Keys(saved)) {
			if rate, ok := strings.CutPrefix(name, r.name+"@"); ok {
				other := r
				other.name = name
				other.title = fmt.Sprintf("%s, at %s payments/s", r.title, rate)
				copies = append(copies, other)
			}
		}
	}
	return copies
}

// publishedMaintenance returns the rows at the default rate, followed by those at other rates.
func publishedMaintenance(saved results) []row {
	return append(rowsOf(maintenance), atOtherRates(saved, rowsOf(maintenance))...)
}

// maintenanceTable has a line for each work, also before it is measured.
func maintenanceTable(saved results) string {
	var lines [][]string
	for _, r := range publishedMaintenance(saved) {
		res := saved[r.name]
		v := res.Values
		line := []string{
			res.label(r.title), wholeNumber(v.median(oncemq, dataSize)),
			cell(v, oncemq, p99), cell(v, oncemq, p99NoStalls), cell(v, oncemq, bareSyncNoStalls),
			cell(v, latestRelease, p99), cell(v, kafka, p99),
		}

		for _, subject := range []string{oncemq, latestRelease, kafka} {
			took := cell(v, subject, elapsedTime)
			if strings.HasPrefix(r.name, maintenancePrefix+quietWork.name) { // it has no work to time
				took = "–"
			}
			line = append(line, took)
		}
		lines = append(lines, line)
	}

	return table([]string{
		"Meanwhile", "MiB", "p99, ms", "Without host stalls, ms", "Bare sync, ms", latestRelease + ", ms", "Kafka, ms",
		"Time, s", latestRelease + ", s", "Kafka, s",
	}, lines)
}

func wholeNumber(x float64) string {
	if math.IsNaN(x) {
		return number(x)
	}
	return withSeparators(int(x))
}

// maintenanceDetails has the figures that maintenanceTable leaves out, for the measured subjects.
func maintenanceDetails(saved results) string {
	measures := []string{p50, p99NoStalls, inHostStalls, p99UntilCalm, bareSyncNoStalls, throughput}

	var lines [][]string
	for _, r := range publishedMaintenance(saved) {
		res := saved[r.name]
		title := res.label(r.title)
		for _, subject := range []string{oncemq, latestRelease, kafka} {
			if res.Values[subject] == nil {
				continue
			}

			line := []string{title, subject}
			for _, measure := range measures {
				text := cell(res.Values, subject, measure)
				if subject == oncemq && (measure == p99NoStalls || measure == bareSyncNoStalls) {
					text = "in Evidence" // no figure is on both pages
				}
				line = append(line, text)
			}
			lines, title = append(lines, line), ""
		}
	}
	return table(append([]string{"Meanwhile", "Subject"}, measures...), lines)
}
