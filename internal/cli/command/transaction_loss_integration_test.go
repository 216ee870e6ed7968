//go:build integration

package command

import (
	"regexp"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// The records of the open transaction have the offsets 3, 6, 9, 12 and 15.
func TestConsumeSavesTheCommittedRecordsOfAReadOnlyPartition(t *testing.T) {
	dir := interleaveTransactions(t)
	corruptRecord(t, dir, "open-4.")
	withBroker(t, dir, func(_ *rawclient.Client, addr string) {
		x := transactionTest{t, addr}
		x.await("consume t -o beginning -c 1 --isolation-level read_uncommitted", "(?s).")

		const save = "consume t -e -f %k"
		got := runAt(t, addr, save)
		keys := strings.Join(regexp.MustCompile(`(committed|aborted|open)-\d`).FindAllString(got.out, -1), " ")
		if keys != "committed-0 committed-1 committed-2 committed-3 committed-4" || got.code != exitFailure {
			t.Errorf("%+v, want only the committed records, and a failure", got)
		}
		for _, want := range []string{"left out offsets 3 to 3", "left out offsets 12 to 12", "left out 4 records", "at offset 15"} {
			if !strings.Contains(got.out+got.err, want) {
				t.Errorf("the output lacks %q: %+v", want, got)
			}
		}

		x.want(save+" -o 16", 0, "^$")
		x.want("consume t -e --isolation-level read_uncommitted -f %k", exitFailure, "aborted-4")
	}, smallSegments...)
}
