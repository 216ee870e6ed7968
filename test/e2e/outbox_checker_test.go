//go:build integration

package e2e

import (
	"cmp"
	"encoding/json"
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
)

// tableRow is a row of the outbox at the end of a test.
type tableRow struct {
	id      int64
	outcome string
}

// topicRecord is a line of `consume --json`.
type topicRecord struct {
	Topic     string
	Partition int
	Key       string
	Payload   string
}

// readTable returns the rows by their idempotency keys.
func (w *outboxWorld) readTable() map[string]tableRow {
	rows, err := w.conn.Query(w.t.Context(), `SELECT idempotency_key, id, coalesce(outcome, 'pending') FROM oncemq_outbox`)
	noError(w.t, err)

	table := make(map[string]tableRow)
	var name string
	var row tableRow
	_, err = pgx.ForEachRow(rows, []any{&name, &row.id, &row.outcome}, func() error {
		table[name] = row
		return nil
	})
	noError(w.t, err)
	return table
}

// readTopics returns all records, with those of each partition in their order.
func (w *outboxWorld) readTopics() (records []topicRecord) {
	lines := mustRun(w.t, w.cluster.Node(0), "", append([]string{"consume", "-e", "--json"}, outboxTopics...)...)
	for line := range strings.Lines(lines) {
		var record topicRecord
		noError(w.t, json.Unmarshal([]byte(line), &record))
		records = append(records, record)
	}
	return records
}

// checkOutbox returns the violations of the outbox's guarantees.
func checkOutbox(written []writtenRow, table map[string]tableRow, records []topicRecord) []string {
	return slices.Concat(checkRowsStoredOnce(written, table, records), checkKeyOrder(written, records))
}

// checkRowsStoredOnce checks that each row of the table is one record, and that there is no other
// record. No row of these writers gives a reason for another outcome than "sent".
func checkRowsStoredOnce(written []writtenRow, table map[string]tableRow, records []topicRecord) (violations []string) {
	copies := make(map[topicRecord]int)
	for _, record := range records {
		record.Partition = 0
		copies[record]++
	}

	for _, row := range written {
		record := topicRecord{Topic: row.topic, Key: row.key, Payload: row.name}
		stored := copies[record]
		delete(copies, record)

		switch final, kept := table[row.name]; {
		case kept && row.fate == fateRolledBack, !kept && row.fate == fateCommitted:
			violations = append(violations, fmt.Sprintf("row %s was %s, but its presence in the table is %t", row.name, row.fate, kept))
		case kept && (stored != 1 || final.outcome != "sent"):
			violations = append(violations, fmt.Sprintf("row %s is %s, and has %d records", row.name, final.outcome, stored))
		case !kept && stored > 0:
			violations = append(violations, fmt.Sprintf("row %s was %s and is not in the table, but has a record", row.name, row.fate))
		}
	}

	for record := range copies {
		violations = append(violations, fmt.Sprintf("no writer has inserted the record %+v", record))
	}
	return violations
}

// checkKeyOrder checks that a row precedes those of its topic and record key that were inserted
// after its commit, or later in its transaction.
func checkKeyOrder(written []writtenRow, records []topicRecord) (violations []string) {
	rows := make(map[string]writtenRow)
	for _, row := range written {
		rows[row.name] = row
	}

	// The rows with the latest INSERT so far are kept for each key, and for each key and
	// transaction.
	type scope struct {
		topic, key  string
		transaction int64
	}
	latest := make(map[scope]writtenRow)
	partitions := make(map[scope]int)

	for _, record := range records {
		row := rows[record.Payload]
		ofKey := scope{topic: record.Topic, key: record.Key}
		ofTransaction := scope{topic: record.Topic, key: record.Key, transaction: row.transaction}

		if partition, seen := partitions[ofKey]; seen && partition != record.Partition {
			violations = append(violations, fmt.Sprintf("key %s of topic %s is in two partitions", record.Key, record.Topic))
		}
		partitions[ofKey] = record.Partition

		if earlier := latest[ofKey]; earlier.inserted > row.committed {
			violations = append(violations, fmt.Sprintf("row %s follows row %s, which was inserted after its commit", row.name, earlier.name))
		}
		if earlier := latest[ofTransaction]; earlier.inserted > row.inserted {
			violations = append(violations, fmt.Sprintf("row %s follows row %s, which its transaction inserted later", row.name, earlier.name))
		}

		for _, s := range []scope{ofKey, ofTransaction} {
			if row.inserted > latest[s].inserted {
				latest[s] = row
			}
		}
	}
	return violations
}

const (
	committedOutOfOrder = "committed after a higher ID"
	forgottenByCrash    = "committed and forgotten in a crash"
)

// requiredSituations must each happen to some row.
var requiredSituations = []string{committedOutOfOrder, string(fateCommitted), string(fateAsynchronous), string(fateRolledBack), string(fateInterrupted)}

// countSituations adds to counts what has happened to the rows.
func countSituations(counts map[string]int, written []writtenRow, table map[string]tableRow) {
	var highest int64
	for _, row := range slices.SortedStableFunc(slices.Values(written), func(a, b writtenRow) int { return cmp.Compare(a.committed, b.committed) }) {
		counts[string(row.fate)]++

		switch final, kept := table[row.name]; {
		case row.committed == math.MaxInt64:
		case !kept:
			counts[forgottenByCrash]++
		case final.id < highest:
			counts[committedOutOfOrder]++
		default:
			highest = final.id
		}
	}
}

func TestOutboxCheckerFindsViolations(t *testing.T) {
	t.Parallel()

	// a and b share a transaction, c overlaps with it, and d begins after both have ended.
	written := []writtenRow{
		{name: "a", transaction: 1, fate: fateCommitted, inserted: 2, committed: 6},
		{name: "b", transaction: 1, fate: fateCommitted, inserted: 3, committed: 6},
		{name: "c", transaction: 4, fate: fateCommitted, inserted: 5, committed: 7},
		{name: "d", transaction: 8, fate: fateAsynchronous, inserted: 9, committed: 10},
		{name: "forgotten", transaction: 11, fate: fateAsynchronous, inserted: 12, committed: 13},
		{name: "undone", transaction: 14, fate: fateRolledBack, inserted: 15, committed: math.MaxInt64},
	}
	sent := tableRow{outcome: "sent"}
	table := map[string]tableRow{"a": sent, "b": sent, "c": sent, "d": sent}

	for values, want := range map[string]string{
		"a b c d":           "",
		"c a b d":           "",
		"a b d":             "row c is sent, and has 0 records",
		"a b c c d":         "row c is sent, and has 2 records",
		"a b c d forgotten": "is not in the table, but has a record",
		"a b c d undone":    "is not in the table, but has a record",
		"other a b c d":     "no writer has inserted",
		"b a c d":           "row a follows row b, which its transaction inserted later",
		"a b d c":           "row c follows row d, which was inserted after its commit",
	} {
		var records []topicRecord
		for value := range strings.FieldsSeq(values) {
			records = append(records, topicRecord{Payload: value})
		}

		got := strings.Join(checkOutbox(written, table, records), "\n")
		if !strings.Contains(got, want) || want == "" && got != "" {
			t.Errorf("records %s: violations %q, want %q", values, got, want)
		}
	}
}
