package main

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
)

// anyVersion is the version of a row that is sent at only one version.
const anyVersion = -1

// row identifies one request. For login scenarios and the super user's steps, caller is their name.
type row struct {
	request, caller string
	version         int16
}

func (r row) String() string {
	if r.version == anyVersion {
		return r.request + " | " + r.caller
	}
	return fmt.Sprintf("%s | %s | v%d", r.request, r.caller, r.version)
}

// table holds the outcome of each request. In its text form, an unindented line names a request,
// and each indented line below it is "CALLER | vFIRST-LAST | OUTCOME" or "NAME | OUTCOME". Lines
// that start with # are comments.
type table map[row]string

func (t table) rows() []row {
	return slices.SortedFunc(maps.Keys(t), func(a, b row) int {
		return cmp.Or(cmp.Compare(a.request, b.request), cmp.Compare(a.caller, b.caller), cmp.Compare(a.version, b.version))
	})
}

// String merges consecutive versions with the same outcome.
func (t table) String() string {
	var text strings.Builder
	var previous row
	for rows := t.rows(); len(rows) > 0; rows = rows[1:] {
		first := rows[0]
		for len(rows) > 1 && rows[1] == (row{first.request, first.caller, rows[0].version + 1}) && t[rows[1]] == t[first] {
			rows = rows[1:]
		}
		if first.request != previous.request {
			fmt.Fprintf(&text, "\n%s\n", first.request)
		}
		if previous = first; first.version == anyVersion {
			fmt.Fprintf(&text, "\t%s | %s\n", first.caller, t[first])
		} else {
			fmt.Fprintf(&text, "\t%s | v%d-%d | %s\n", first.caller, first.version, rows[0].version, t[first])
		}
	}
	return text.String()
}

func parseTable(text string) (table, error) {
	t, request := make(table), ""
	for line := range strings.Lines(text) {
		line = strings.TrimSuffix(line, "\n")
		if line == "" || line[0] == '#' {
			continue
		}
		if line[0] != '\t' {
			request = line
			continue
		}
		fields := strings.Split(line[1:], " | ")
		span := versions{anyVersion, anyVersion}
		if len(fields) != 2 {
			if _, err := fmt.Sscanf(strings.Join(fields[1:], " "), "v%d-%d ", &span.min, &span.max); err != nil {
				return nil, fmt.Errorf("invalid line %q: %w", line, err)
			}
		}
		for version := span.min; version <= span.max; version++ {
			t[row{request, fields[0], version}] = fields[len(fields)-1]
		}
	}
	return t, nil
}

// nearest returns the outcome of a row. For a version that Kafka no longer has, that is the outcome
// at its oldest version.
func (t table) nearest(r row) (outcome string, ok bool) {
	const maxRemovedVersions = 4
	for range maxRemovedVersions {
		if outcome, ok = t[r]; ok {
			break
		}
		r.version++
	}
	return outcome, ok
}

// compare returns an error unless got equals kafka, except for exactly the given differences.
func compare(got, kafka, differences table) error {
	wrong, stale := make(table), make(table)
	for r, outcome := range got {
		want, ok := differences[r]
		if !ok {
			want, _ = kafka.nearest(r)
		}
		if outcome != want {
			wrong[r] = outcome + "\n\t\twant " + cmp.Or(want, "a row in kafka.txt")
		}
	}
	for r, outcome := range differences {
		if inKafka, _ := kafka.nearest(r); got[r] == "" || outcome == inKafka {
			stale[r] = outcome
		}
	}
	var errs []error
	if len(wrong) > 0 {
		errs = append(errs, fmt.Errorf("%d of %d outcomes are wrong:\n%s", len(wrong), len(got), wrong))
	}
	if len(stale) > 0 {
		errs = append(errs, fmt.Errorf("differences.txt lists what is no difference:\n%s", stale))
	}
	return errors.Join(errs...)
}
