package produce

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/kafka/producerconfig"
	"github.com/oncemq/oncemq/producer"
)

func TestPrinterKeepsInputOrderAndPassesFailuresAtTheEnd(t *testing.T) {
	var out strings.Builder
	p := newOffsetPrinter(&out, false)
	for range 5 {
		_, _ = p.reserve(t.Context())
	}

	// Turn 2 never finishes.
	for _, turn := range []int64{4, 1, 3, 0} {
		_ = p.finish(turn, producer.Receipt{Metadata: producer.Metadata{Topic: "a", Offset: turn}}, true)
	}
	if want := "a/0 @ 0\na/0 @ 1\n"; out.String() != want {
		t.Errorf("before the flush: printed %q, want %q", out.String(), want)
	}
	if want := "a/0 @ 0\na/0 @ 1\na/0 @ 3\na/0 @ 4\n"; p.flush() != nil || out.String() != want {
		t.Errorf("printed %q, want %q", out.String(), want)
	}
}

func TestPrinterLimitsTheResultsBehindAStalledRecord(t *testing.T) {
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	p := newOffsetPrinter(new(strings.Builder), false)
	for range unprintedMax {
		if _, err := p.reserve(ended); err != nil {
			t.Fatal(err)
		}
	}

	if _, err := p.reserve(ended); !errors.Is(err, context.Canceled) {
		t.Errorf("at the limit: error = %v, want %v", err, context.Canceled)
	}
	_ = p.finish(0, producer.Receipt{}, false)
	if _, err := p.reserve(ended); err != nil {
		t.Errorf("after a result: error = %v", err)
	}
}

func TestUnknownOutcomesAreMarkedAndListed(t *testing.T) {
	var stdout, stderr strings.Builder
	p := &produceRun{reporter: cmdutil.Env{Err: &stderr}.Reporter(), now: time.Now, out: newOffsetPrinter(&stdout, false)}
	p.o.properties = producerconfig.Default()
	for i, result := range []producer.Receipt{{}, {ConflictUnknown: true}, {Metadata: producer.Metadata{Offset: -1, Duplicate: true}, ConflictUnknown: true}} {
		turn, _ := p.out.reserve(t.Context())
		p.tally.send(1)
		p.done(sentLine{number: int64(i + 1), turn: turn}, result, nil)
	}

	if err := p.summary(nil); err == nil || !strings.Contains(err.Error(), "cannot tell whether line 3 is a conflict") {
		t.Errorf("error = %v, want one for line 3", err)
	}
	for _, want := range []string{
		"; 1 stored for certain, 1 dropped for a known idempotency key, 1 either stored or dropped\n",
		"warning: cannot tell whether line 2 is a conflict",
	} {
		if !strings.Contains(stderr.String(), want) {
			t.Errorf("stderr = %q, want %q", stderr.String(), want)
		}
	}
	if want := "/0 @ 0\n/0 @ 0 unknown\n/0 @ ? duplicate unknown\n"; stdout.String() != want {
		t.Errorf("printed %q, want %q", stdout.String(), want)
	}
}
