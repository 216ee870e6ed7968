//go:build linux

package main

import (
	"fmt"
	"maps"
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

// isCommonMaintenance reports whether a row's p99 is on the page for users.
func isCommonMaintenance(r row) bool {
	common := []string{"quiet", "large", "large-quota", "replay", "replay-quota", "backup", "delete", "rolling"}
	return slices.Contains(common, strings.TrimPrefix(r.name, maintenancePrefix))
}

func commonMaintenanceTable(saved results) string {
	return maintenanceTable(saved, rowsWhere(func(r row) bool { return r.section == maintenance && isCommonMaintenance(r) }))
}

func otherMaintenanceTable(saved results) string {
	all := append(rowsOf(maintenance), atOtherRates(saved, rowsOf(maintenance))...)
	return maintenanceTable(saved, slices.DeleteFunc(all, isCommonMaintenance))
}

// maintenanceTable has the p99 of the payments during each work, also before it is measured.
func maintenanceTable(saved results, of []row) string {
	var lines [][]string
	for _, r := range of {
		res := saved[r.name]
		v := res.Values
		lines = append(lines, []string{res.label(r.title), cell(v, oncemq, p99), cell(v, oncemq, p99NoStalls), cell(v, kafka, p99)})
	}
	return table([]string{"Meanwhile", oncemq, "OnceMQ without host stalls", kafka}, lines)
}

// maintenanceDetails has further figures of the measured brokers, at the default rate.
func maintenanceDetails(saved results) string {
	measures := []string{p50, p99UntilCalm, bareSyncNoStalls, elapsedTime}

	var lines [][]string
	for _, r := range rowsOf(maintenance) {
		res := saved[r.name]
		title := res.label(r.title)
		for _, subject := range []string{oncemq, kafka} {
			if res.Values[subject] == nil {
				continue
			}

			line := []string{title, subject}
			for _, measure := range measures {
				text := cell(res.Values, subject, measure)
				if measure == elapsedTime && r.name == maintenancePrefix+quietWork.name {
					text = noFigure // it has no work to time
				}
				line = append(line, text)
			}
			lines, title = append(lines, line), ""
		}
	}
	return table(append([]string{"Meanwhile", "Broker"}, measures...), lines)
}
