package verify

import (
	"errors"
	"io"
	"log/slog"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/testutil/brokershim"
	"github.com/oncemq/oncemq/internal/tools/localcluster"
	"github.com/oncemq/oncemq/internal/tools/verify/history"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
	"github.com/oncemq/oncemq/internal/tools/verify/workload"
)

// Each broker deduplicates and loses nothing, but mishandles the batches that it must reject.
func TestBrokerMustRejectGapsAndStaleEpochs(t *testing.T) {
	t.Parallel()
	gap, stale := kerr.OutOfOrderSequenceNumber.Code, kerr.InvalidProducerEpoch.Code
	for name, test := range map[string]struct {
		correct, given int16
		stores         bool
		want           counts // nil: inconclusive
	}{
		"accepts a gap":           {correct: gap, given: 0, stores: true, want: counts{AcceptedGap: 1}},
		"accepts a stale epoch":   {correct: stale, given: 0, stores: true, want: counts{AcceptedStaleEpoch: 1}},
		"takes a gap for a retry": {correct: gap, given: kerr.DuplicateSequenceNumber.Code, stores: false, want: counts{AcceptedGap: 1, history.Lost: 1}},
		"stores what it rejects":  {correct: stale, given: stale, stores: true, want: counts{history.Phantom: 1}},
		"gives another error":     {correct: stale, given: gap, stores: false, want: nil},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			o := shortRun(t, shimmed(t, brokershim.OnBatch(func(b rawclient.Batch, store storeFunc) brokershim.Result {
				result := store(b)
				if result.ErrorCode == test.correct {
					if test.stores {
						result = store(rawclient.Plain(b.Records...))
					}
					result.ErrorCode = test.given
				}
				return result
			})))
			o.Chaos = true
			if report := mustRun(t, o); !maps.Equal(report.Violations, test.want) || len(report.Inconclusive) > 0 != (test.want == nil) {
				t.Errorf("report = %+v, want %v", report, test.want)
			}
		})
	}
}

var (
	alarming = regexp.MustCompile(`level=(WARN|ERROR)|missing`)
	// causedByMachine matches what a broker logs without any client if its machine stalls or its disk
	// fills up.
	causedByMachine = regexp.MustCompile(`msg="(disk |metadata lease expired|metadata quorum lost|partition quorum lost)`)
)

func TestOnlyAnApplicationsGapRaisesAlarms(t *testing.T) {
	t.Parallel()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	log, err := os.Create(filepath.Join(t.TempDir(), "log"))
	must(err)
	defer log.Close()
	local, err := localcluster.Start(t.Context(), localcluster.Config{NoSync: true, HTTP: true, Logger: slog.New(slog.NewTextHandler(log, nil))})
	must(err)
	defer local.Close()
	logged := func(text string) bool {
		all, _ := os.ReadFile(log.Name())
		return strings.Contains(string(all), text)
	}

	started, err := os.ReadFile(log.Name())
	must(err)

	// The run lasts until the broker has seen a truncated request.
	o := shortRun(t, local.Addrs()...)
	o.Topic.Name, o.Chaos, o.KeepTopic, o.Duration = adminapi.VerifyTopicPrefix+"1", true, true, 5*time.Minute
	mustPass(t, mustRunUntil(t, o, func(*workload.Progress) bool { return logged("truncated request") }))
	all, err := os.ReadFile(log.Name())
	must(err)
	for line := range strings.Lines(string(all[len(started):])) {
		if alarming.MatchString(line) && !causedByMachine.MatchString(line) {
			t.Errorf("a passing run has logged %s", line)
		}
	}
	if !logged(`INFO msg="test batch of oncemq verify rejected"`) {
		t.Error("the log has no trace of the rejected probes")
	}

	// Neither the client ID nor the topic is enough to prevent the warning.
	must(local.CreateTopic(t.Context(), "payments", 1, nil))
	for id, name := range map[string]string{"app": o.Topic.Name, adminapi.VerifyClientID: "payments"} {
		client, err := kgo.NewClient(kgo.SeedBrokers(o.Brokers...), kgo.ClientID(id))
		must(err)
		defer client.Close()
		c := &workload.Client{Conns: client, Timeout: time.Minute}
		b, err := c.InitProducer(t.Context())
		must(err)
		b.Records = [][]byte{nil}
		described, _, err := c.Leaders(t.Context(), name)
		must(err)
		topic := rawclient.Topic{Name: name, ID: described.TopicID}
		_, err = produceBatch(t.Context(), c, topic, 0, b.Bytes())
		must(err)
		b.Sequence = 2
		if _, err := produceBatch(t.Context(), c, topic, 0, b.Bytes()); !errors.Is(err, kerr.OutOfOrderSequenceNumber) {
			t.Fatalf("gap of %s: error = %v", id, err)
		}
	}
	if !logged(`WARN msg="batch rejected"`) || !logged("1 record before it is missing") {
		t.Error("an application's gap has logged no warning")
	}
	resp, err := http.Get("http://" + local.HTTPAddrs()[0] + "/metrics")
	must(err)
	defer resp.Body.Close()
	metrics, err := io.ReadAll(resp.Body)
	must(err)
	for _, want := range []string{`{cause="gap",verdict="out_of_order"} 2`, `{cause="old_epoch",verdict="fenced"} 0`} {
		if !strings.Contains(string(metrics), "oncemq_batches_total"+want+"\n") {
			t.Errorf("the metrics lack oncemq_batches_total%s", want)
		}
	}
}
