package consume

import (
	"context"
	"encoding/binary"
	"errors"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/cli/clientconfig"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/cli/recordfmt"
	"github.com/oncemq/oncemq/internal/kafka/recordfilter"
	"github.com/oncemq/oncemq/internal/kafka/schemaregistry"
	"github.com/oncemq/oncemq/internal/testutil/fakeregistry"
)

// filteredRun is a group member that prints the offsets of the matches in one partition.
type filteredRun struct {
	*consumer
	registry       *fakeregistry.Registry
	stdout, stderr strings.Builder
}

var onlyPartition = topicPartition{Topic: "a"}

func newFilteredRun(t *testing.T, spec recordfilter.Spec) *filteredRun {
	t.Helper()
	run := &filteredRun{registry: fakeregistry.New()}
	o := options{Consumer: clientconfig.Consumer{Group: "g"}, toEnd: true}
	var errs [3]error
	o.decoder, errs[0] = schemaregistry.New(schemaregistry.Config{URL: "http://app:hunter2@registry.invalid", Transport: run.registry})
	o.filter, errs[1] = recordfilter.New(spec, o.decoder)
	o.format, errs[2] = recordfmt.ParseFormat("%o ")
	if err := errors.Join(errs[:]...); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(o.decoder.Close)
	env := cmdutil.Env{Out: &run.stdout, Err: &run.stderr, Now: time.Now}
	run.consumer = newConsumer(env, o, env.Reporter())
	run.positioned = true
	return run
}

// handle passes values to the run as the whole partition, and returns the offset to commit.
func (run *filteredRun) handle(ctx context.Context, values ...[]byte) (commit int64, err error) {
	run.reading[onlyPartition] = &partitionState{end: int64(len(values))}
	for i := 0; i < len(values) && err == nil; i++ {
		err = run.handleRecord(ctx, &kgo.Record{Topic: onlyPartition.Topic, Offset: int64(i), Value: values[i]})
	}
	if err == nil {
		err = run.out.flush()
	}
	return run.commits.uncommitted()[onlyPartition].Offset, err
}

func failRequests(w http.ResponseWriter, _ *http.Request) {
	w.WriteHeader(http.StatusServiceUnavailable)
}

// The record that an unavailable registry holds up is neither committed nor counted as read,
// whether the filter or only the output needs it decoded.
func TestUnavailableRegistryNeverSkipsARecord(t *testing.T) {
	values := [][]byte{[]byte(`{"customer":{"id":7}}`), fakeregistry.Payment{Customer: 7}.Avro()}
	for _, spec := range []recordfilter.Spec{{}, {Fields: []string{"customer.id=7"}}} {
		for _, event := range []string{"nothing", "recovery", "signal"} {
			synctest.Test(t, func(t *testing.T) {
				run := newFilteredRun(t, spec)
				run.registry.Intercept(failRequests)
				stop, signal := context.WithCancel(t.Context())
				defer signal()
				time.AfterFunc(time.Second, map[string]func(){"nothing": func() {}, "signal": signal, "recovery": func() { run.registry.Intercept(nil) }}[event])
				commit, err := run.handle(stop, values...)
				wantCommit, wantOut := int64(1), "0 "
				if event == "recovery" {
					wantCommit, wantOut = 2, "0 1 "
				}
				if commit != wantCommit || run.stdout.String() != wantOut || run.done() != (event == "recovery") || run.selector.incomplete() != nil {
					t.Errorf("%v, %s: commits %d after printing %q, done = %v", spec, event, commit, run.stdout.String(), run.done())
				}
				if errors.Is(err, schemaregistry.ErrUnavailable) != (event == "nothing") || err != nil && strings.Contains(err.Error(), "hunter2") {
					t.Errorf("%v, %s: error = %v", spec, event, err)
				}
				if stderr := run.stderr.String(); strings.Count(stderr, "a/0 @ 1 is waiting") != 1 || strings.Contains(stderr, "hunter2") {
					t.Errorf("%v, %s: stderr = %q", spec, event, stderr)
				}
			})
		}
	}
}

// A long key of 100,000,000 looks like data with the schema ID 5.
func TestRejectedSchemaDoesNotEndTheRun(t *testing.T) {
	for _, status := range []int{http.StatusForbidden, http.StatusNotFound, http.StatusInternalServerError} {
		synctest.Test(t, func(t *testing.T) {
			run := newFilteredRun(t, recordfilter.Spec{})
			run.registry.Intercept(func(w http.ResponseWriter, r *http.Request) {
				if r.URL.Path == "/schemas/ids/5" {
					w.WriteHeader(status)
					return
				}
				fakeregistry.New().ServeHTTP(w, r)
			})

			commit, err := run.handle(t.Context(), binary.BigEndian.AppendUint64(nil, 100_000_000), fakeregistry.Payment{}.Avro())
			if commit != 2 || err != nil || run.stdout.String() != "0 1 " || run.selector.undecoded != 1 {
				t.Errorf("status %d: commits %d after printing %q, error = %v, stderr = %q", status, commit, run.stdout.String(), err, run.stderr.String())
			}
		})
	}
}

func TestRecordsWithoutASchemaAreCounted(t *testing.T) {
	run := newFilteredRun(t, recordfilter.Spec{})
	run.selector.filter, _ = recordfilter.New(recordfilter.Spec{Fields: []string{"id=p"}}, nil)
	avro := fakeregistry.Payment{}.Avro()

	_, err := run.handle(t.Context(), avro, avro, avro)
	if err = errors.Join(err, run.selector.incomplete()); err != nil || !strings.Contains(run.stderr.String(), "skipped 3 records") {
		t.Errorf("error = %v, stderr = %q; want only a warning with the total", err, run.stderr.String())
	}
}

func TestUndecodableRecordsAreReportedWithinALimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		run := newFilteredRun(t, recordfilter.Spec{Text: "abc"})
		values := [][]byte{fakeregistry.Frame(fakeregistry.UnknownID, []byte("abc"))}
		for range 100 {
			values = append(values, fakeregistry.Frame(fakeregistry.AvroID, []byte{0x7e}))
		}
		if commit, err := run.handle(t.Context(), values...); commit != 101 || err != nil || run.stdout.String() != "0 " {
			t.Errorf("commits %d after printing %q, error = %v", commit, run.stdout.String(), err)
		}
		if stderr := run.stderr.String(); strings.Count(stderr, "is skipped") != reportedMax || !strings.Contains(stderr, "a/0 @ 0 is printed as stored") {
			t.Errorf("stderr = %q", stderr)
		}
		if err := run.selector.incomplete(); err == nil || !strings.Contains(err.Error(), "skipped 100 records") || !strings.Contains(err.Error(), "printed 1 record ") {
			t.Errorf("total = %v", err)
		}
	})
}
