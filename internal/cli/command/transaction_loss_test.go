package command

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/testutil/rawtest"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

var smallSegments = []string{"log.segment.bytes=65536", "transaction.state.log.num.partitions=1"}

// interleaveTransactions writes a plain record, and then five records each of three transactions,
// over several segments. It commits one, aborts one and leaves one open.
func interleaveTransactions(t *testing.T) (dir string) {
	dir = filepath.Join(t.TempDir(), "data")
	withBroker(t, dir, func(c *rawclient.Client, addr string) {
		x := transactionTest{t, addr}
		x.want("transaction enable", 0, "enabled")
		topic, err := rawtest.CreateTopic(c, "t", 1)
		x.must(err)
		produceOne(t, c, topic, producerID, 0, "plain")
		names, producers := []string{"committed", "aborted", "open"}, []*kgo.Client{}
		for _, name := range names {
			p, _ := newClient(t, kgo.SeedBrokers(addr), kgo.TransactionalID(name), kgo.DefaultProduceTopic("t"),
				kgo.TransactionTimeout(7*time.Minute), kgo.ProducerLinger(0), kgo.ProducerBatchCompression(kgo.NoCompression()))
			x.begin(p)
			producers = append(producers, p)
		}
		for i := range 15 {
			r := kgo.KeyStringRecord(fmt.Sprintf("%s-%d.", names[i%3], i/3), strings.Repeat("x", 20_000))
			x.must(producers[i%3].ProduceSync(t.Context(), r).FirstErr())
		}
		x.must(producers[0].EndTransaction(t.Context(), kgo.TryCommit))
		x.must(producers[1].EndTransaction(t.Context(), kgo.TryAbort))
		for _, name := range names[:2] { // InitProducerId waits for the marker
			_, _, err := x.producer(name).ProducerID(t.Context())
			x.must(err)
		}
	}, smallSegments...)
	return dir
}

// The lost segment has the begin frames of all three transactions.
func TestAcceptLossKeepsTheOutcomesOfTransactions(t *testing.T) {
	dir := interleaveTransactions(t)
	corruptRecord(t, dir, "committed-0.")
	var out bytes.Buffer
	var c checkedData
	_ = runIn(t.Context(), cmdutil.Env{Out: &out}, "check-data --json", dir) // fails, since the log is corrupt
	if err := json.Unmarshal(out.Bytes(), &c); err != nil {
		t.Fatal(err)
	}
	lost := c.Partitions[len(c.Partitions)-1].Lost
	if lost == nil {
		t.Fatalf("check-data finds no loss: %s", &out)
	}
	err := runIn(t.Context(), cmdutil.Env{Out: &out}, "accept-loss", dir, "t/0", "--confirm", fmt.Sprintf("lose t/0 from %d", lost.From))
	if err != nil || !strings.Contains(out.String(), "transactions can be torn") {
		t.Fatalf("accept-loss: %v\n%s", err, &out)
	}
	withBroker(t, dir, func(_ *rawclient.Client, addr string) {
		x := transactionTest{t, addr}
		x.want("producers t --json", 0, `"transactional_id":"open"`)
		x.want("transaction abort open --yes", 0, "^aborted")
		x.want("consume t -e --isolation-level read_committed -f %k", 0, `^(committed-[1-3]\.){2,3}committed-4\.$`)
	}, smallSegments...)
}

// The commit marker is destroyed, and the coordinator has forgotten the transaction.
func TestPlansNameCommittedRecordsThatAreAborted(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "data")
	withBroker(t, dir, func(c *rawclient.Client, addr string) {
		x := transactionTest{t, addr}
		x.want("transaction enable", 0, "enabled")
		_, err := rawtest.CreateTopic(c, "t", 1)
		x.must(err)

		producer := x.producer("billing")
		for _, values := range [][]string{{"debit", "credit"}, {"later"}} {
			x.begin(producer, values...)
			x.must(producer.EndTransaction(t.Context(), kgo.TryCommit))
		}
	}, smallSegments...)

	const markerRecord = "\x20\x00\x00\x00\x08\x00\x00\x00\x01\x0c"
	// Two bytes are wrong, which is one more than the CRC corrects.
	corruptRecord(t, dir, markerRecord)
	corruptRecord(t, dir, markerRecord[4:])
	before := fingerprint(t, dir)

	const asText = `undecided transactions at offsets 0 to 1 of producer \d+`
	const asJSON = `"first_offset":0,.*"undecided_transactions":\[\{"producer_id":\d+,"first_offset":0,"last_offset":1\}\]`
	want := func(pattern string, fails bool, command string, args ...string) {
		t.Helper()
		var out bytes.Buffer
		err := runIn(t.Context(), cmdutil.Env{Out: &out, Err: io.Discard}, command, args...)
		if (err != nil) != fails || !regexp.MustCompile(pattern).Match(out.Bytes()) {
			t.Errorf("%s: error %v and output\n%s\nwant it to match %s", command, err, &out, pattern)
		}
	}
	want(asText+`\n.*would keep: offsets 0 to 1, but read_committed consumers may not get`, true, "check-data", dir)
	want(asJSON, true, "check-data --json", dir)
	want(asText, true, "accept-loss", dir, "t/0", "--confirm", "lose t/0 from 2")
	want(asText, false, "accept-loss --dry-run", dir, "t/0", "--confirm", "lose t/0 from 0")
	want(asJSON+`.*"dry_run":true`, false, "accept-loss --dry-run --json", dir, "t/0")
	if fingerprint(t, dir) != before {
		t.Fatal("a plan that was not executed has changed the directory")
	}
	want("is repaired; lost: .*"+asText, false, "accept-loss", dir, "t/0", "--confirm", "lose t/0 from 0")
}
