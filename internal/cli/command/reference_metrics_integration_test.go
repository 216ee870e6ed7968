//go:build integration

package command

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"math/rand/v2"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/testutil/brokertest"
	"github.com/oncemq/oncemq/internal/testutil/docgen"
	"github.com/oncemq/oncemq/internal/testutil/pgtest"
	"github.com/oncemq/oncemq/internal/testutil/testcert"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// batchCauses explains the label cause of oncemq_batches_total.
var batchCauses = map[string]string{
	"next_in_sequence":        "The normal case for an idempotent producer.",
	"first_contact":           "The producer's first batch in this partition.",
	"new_epoch":               "The first batch of the producer's new epoch.",
	"first_contact_forgotten": "The producer may have expired, so the batch could be a duplicate. If this is frequent, raise `producer.id.expiration.ms`.",
	"no_producer":             "The producer is not idempotent, so its retries are not recognized.",
	"before_leader_change":    "A late retry after a failover. It is acknowledged without an offset, with DUPLICATE_SEQUENCE_NUMBER (46).",
	"in_window":               "A retry of a stored batch. It is acknowledged with the original offset.",
	"known_keys":              "All records had known idempotency keys. A batch with any new record counts as `stored`.",
	"old_epoch":               "The partition has seen a newer epoch of the producer.",
	"gap":                     "An earlier batch is missing.",
	"first_contact_not_zero":  "A new producer did not start at sequence 0.",
	"epoch_not_from_zero":     "A new epoch did not start at sequence 0.",
	"stale":                   "The batch is too old to deduplicate, or overlaps stored batches only in part.",
	"reused":                  "The batch has the sequences of a stored one but other records, and `producer.sequence.reuse` is `reject`.",
	"not_leader":              "This node does not lead the partition, or is not ready to.",
	"not_enough_replicas":     "Too few replicas are in sync.",
	"disk_full":               "The disk is out of space.",
	"offline":                 "The replica is out of service.",
	"too_many_producers":      "The partition or the node is at its producer limit.",
	"share_full":              "The partition, topic or connection has used up its [allowance for uncommitted data](limits.md#memory).",
	"too_many_keys":           "The partition is at `dedup.keys.max`, and its keys are too young to evict.",
	"keys_behind":             "The disk does not keep up with new idempotency keys.",
	"keys_unavailable":        "Another partition is unavailable, and the topic has `dedup.scope=topic`.",
	"dead_letters":            "The batch has a conflict that cannot be stored in `__dedup_conflicts`.",
	"probe_limit":             "The batch has a known idempotency key, and its user has sent [too many conflicts](idempotency-keys.md#users-without-read) without Read on the topic.",
	"too_large":               "The batch exceeds `max.message.bytes`, or has too many idempotency keys.",
	"missing_key":             "A record has no idempotency key, and the topic has `dedup.missing=reject`.",
	"key_conflict":            "A known key has another payload, and the topic has `dedup.conflict=reject`.",
	"invalid_timestamp":       "A timestamp is outside the topic's limits, or the batch claims log append time.",
	"corrupt":                 "The batch has a wrong checksum or cannot be decoded.",
	"invalid_record":          "The batch is malformed, an idempotency key is too long, a record for a compacted topic has no key, or a topic with `dedup.by` got a transactional batch.",
	"unknown_partition":       "The topic or partition does not exist.",
	"denied":                  "The ACLs do not allow the client to write to the topic.",
	"transactional":           "Transactions are disabled, the transactional ID is denied, the producer is fenced, or the batch does not fit its transaction.",
	"transaction_unconfirmed": "The transaction coordinator has not confirmed the batch's transaction.",
	"invalid_request":         "The `acks` value, the Produce version or the topic is not allowed.",
	"mirror":                  "The topic is a mirror and the client is not its copier, or the copier wrote to another topic.",
	"mirror_offset":           "A mirrored batch does not begin at the mirror's end, as after a retry or with a second copier.",
	"verify":                  "`oncemq verify --chaos` sent a sequence gap or a stale epoch to its own topic.",
	"leadership_lost":         "The node lost its leadership before the batch was committed.",
	"original_unreadable":     "The batch has the sequences of a stored one, which cannot be read to compare them.",
	"stopped":                 "The replica stopped before the batch was committed.",
	"timed_out":               "The request timed out, or its client disconnected.",
	"other":                   "The partition failed in an unexpected way. The broker's log has the error.",
}

// memoryBudgets explains the label budget of oncemq_request_memory_bytes.
var memoryBudgets = map[string]string{
	"produce":               "Small Produce requests, until their partitions accept the batches.",
	"produce_large_begun":   "The beginning of large Produce requests that are still arriving.",
	"produce_large":         "Large Produce requests.",
	"produce_partitions":    "The state of Produce requests for several partitions.",
	"produce_recompressed":  "Batches that are converted to their topic's `compression.type`.",
	"produce_accepted":      "Batches that are accepted and not yet committed.",
	"request":               "Small requests other than Produce, as they arrive.",
	"group_assignments":     "Large requests of any API but Produce, as they arrive.",
	"request_decoded":       "Small decoded requests.",
	"request_decoded_large": "Large decoded requests.",
	"answer":                "Fetch responses, and small responses of other APIs.",
	"share_reads":           "The batches that ShareFetch requests have read.",
	"answer_large":          "Large responses.",
}

func TestReferenceMetrics(t *testing.T) {
	const page = referenceDir + "metrics.md"
	scrape := scrapeAllMetrics(t)
	lines := func(pattern string) [][]string {
		return regexp.MustCompile("(?m)^"+pattern).FindAllStringSubmatch(scrape, -1)
	}
	explain := func(meanings map[string]string, value string) string {
		if meanings[value] == "" {
			t.Errorf("label value %q has no explanation", value)
		}
		return meanings[value]
	}
	var outcomes []string
	for _, m := range lines(`oncemq_batches_total\{cause="(\w+)",verdict="(\w+)"`) {
		outcomes = append(outcomes, docgen.Row(docgen.Code(m[2]), docgen.Code(m[1]), explain(batchCauses, m[1])))
	}
	slices.Sort(outcomes)
	budgets := docgen.Header("`budget`", "Default size", "Holds")
	for _, m := range lines(`oncemq_request_memory_max_bytes\{budget="(\w+)"\} (.*)`) {
		size, _ := strconv.ParseFloat(m[2], 64)
		budgets += docgen.Row(docgen.Code(m[1]), exactBytes(int64(size)), explain(memoryBudgets, m[1]))
	}
	docgen.Check(t, page, "metrics", metricTable(scrape))
	docgen.Check(t, page, "outcomes", docgen.Header("`verdict`", "`cause`", "Meaning")+strings.Join(outcomes, ""))
	docgen.Check(t, page, "budgets", budgets)
}

func TestReferenceMetricsOfCopier(test *testing.T) {
	t := mirrorTest{test}
	source, destination := brokertest.Start(t, 1, smallInternalTopics).Addr(1), brokertest.Start(t, 1, smallInternalTopics).Addr(1)
	t.want("topic create t -b "+source, 0)
	scrape := t.startCopier("--from " + source + " -b " + destination).awaitMetrics(`topic="t"`)
	docgen.Check(t, referenceDir+"metrics.md", "copier", metricTable(scrape))
}

func TestReferenceMetricsOfRelay(test *testing.T) {
	t := mirrorTest{test}
	cluster := " -b " + brokertest.Start(t, 1, smallInternalTopics).Addr(1)
	t.prepareOutbox(pgtest.New(t, pgtest.Options{}), cluster)
	docgen.Check(t, referenceDir+"metrics.md", "relay", metricTable(t.relayRow(cluster).awaitMetrics()))
}

// metricTable lists the metrics of a scrape, apart from those that every Go program has.
func metricTable(scrape string) string {
	table := docgen.Header("Metric", "Type", "Labels", "Description")
	for _, m := range regexp.MustCompile(`(?m)^# HELP (\w+) (.*)\n# TYPE \w+ (\w+)\n(.*)`).FindAllStringSubmatch(scrape, -1) {
		name, help, kind, series := m[1], m[2], m[3], m[4]
		var labels []string
		for _, label := range regexp.MustCompile(`[{,](\w+)="`).FindAllStringSubmatch(series, -1) {
			if label[1] != "le" {
				labels = append(labels, label[1])
			}
		}
		if !strings.HasPrefix(name, "go_") && !strings.HasPrefix(name, "process_") {
			table += docgen.Row(docgen.Code(name), kind, docgen.Code(labels...), help)
		}
	}
	return table
}

// scrapeAllMetrics scrapes a broker that has used every feature with metrics of its own.
func scrapeAllMetrics(t *testing.T) (scrape string) {
	t.Helper()
	run := func(command string, args ...string) {
		if err := runIn(t.Context(), cmdutil.Env{Out: io.Discard, Err: io.Discard, Now: time.Now, Random: rand.Float64}, command, args...); err != nil {
			t.Fatal(err)
		}
	}
	dir := t.TempDir()
	secret := filepath.Join(dir, "cluster.key")
	run("secret", "new", secret)
	cert, key := testcert.NewCA().Server("127.0.0.1").Write(dir, "tls")
	httpAddr, httpErr := brokerproc.FreeAddr()
	peerAddr, peerErr := brokerproc.FreeAddr()
	if err := errors.Join(httpErr, peerErr); err != nil {
		t.Fatal(err)
	}
	flags := append(peerFlags(peerAddr, peerAddr), "--cluster-secret-file", secret, "--audit-log", filepath.Join(dir, "audit"),
		"--listener", "tls.listen=127.0.0.1:0", "--listener", "tls.tls-cert="+cert, "--listener", "tls.tls-key="+key)
	withServe(t, serveFlags{data: t.TempDir(), http: httpAddr, peers: flags}, func(c *rawclient.Client, addr string) {
		produceStoredDuplicateAndGap(t, c)
		commitOffset(t, c)
		run("topic", "create", "keys", "--config", "dedup.by=key", "-b", addr)
		if _, err := tls.Dial("tcp", addr, nil); err == nil {
			t.Fatal("TLS handshake with the plaintext listener succeeded")
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		client, admin := newClient(t, kgo.SeedBrokers(addr))
		if err := client.ProduceSync(ctx, &kgo.Record{Topic: "keys", Key: []byte("a")}).FirstErr(); err != nil {
			t.Fatal(err)
		}
		run("group create workers --share --topic keys -b", addr)
		run("consume keys --share-group workers -e -b", addr)
		awaitMetadata(ctx, t, admin, func(kadm.Metadata) bool {
			_, scrape = get(t, "http://"+httpAddr+"/metrics")
			return strings.Contains(scrape, "\noncemq_dedup_keys{") && strings.Contains(scrape, "\noncemq_share_group_lag{") &&
				strings.Contains(scrape, "\noncemq_share_group_open_dead_letters{")
		})
	}, "offsets.topic.num.partitions=1")
	return scrape
}
