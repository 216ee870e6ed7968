package command

import (
	"bytes"
	"context"
	"io"
	"math/rand/v2"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/broker"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/testutil/brokertest"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

func TestIdempotencyKeysFlag(t *testing.T) {
	const (
		cost = "oncemq: note: with dedup.scope=topic, the topic accepts no new idempotency key while one of its partitions is unavailable, " +
			"and rejects a batch with a key above 1024 bytes\n"
		rejects = "oncemq: note: topic plain will reject records without an idempotency key; --config dedup.missing=store accepts them\n"
		all     = "dedup.by=header\n"
	)
	withBroker(t, filepath.Join(t.TempDir(), "data"), func(_ *rawclient.Client, addr string) {
		runAt(t, addr, "topic create plain")
		runAt(t, addr, "topic create weak --config dedup.by=header --config dedup.conflict=drop")
		runAt(t, addr, "topic create by-key --config dedup.by=key")
		runAt(t, addr, "topic create by-content --config dedup.by=content")
		for _, step := range []struct {
			line string
			want result
		}{
			{"create a", result{out: cost + "created topic a with 1 partition, " + all}},
			{"create a --if-not-exists", result{out: "topic a exists already, with 1 partition\n"}},
			{"create plain --if-not-exists", result{out: "oncemq: warning: topic plain exists without the requested settings of idempotency keys; " +
				"set them with `oncemq topic alter`\ntopic plain exists already, with 1 partition\n"}},
			{"create b --dry-run --json --like by-key --config dedup.scope=partition", result{out: `{"topic":"b","partition_count":1,"created":false,"dry_run":true,` +
				`"configs":{"dedup.by":"header","dedup.scope":"partition"}}` + "\n"}},
			{"create b --dry-run -p 33", result{out: cost + "oncemq: warning: with dedup.scope=topic, each new key is checked in all 33 partitions; " +
				"more than 32 slow down writes considerably\ntopic b can be created, with 33 partitions, " + all}},
			{"create b --config dedup.by=content --config dedup.scope=topic", result{err: "cannot be combined", code: exitFailure}},
			{"alter plain --delete-config dedup.by", result{err: "also set by --idempotency-keys", code: exitUsage}},
			{"alter plain -p 2", result{out: rejects + cost + "altered topic plain: 2 partitions, " + all}},
			{"alter by-content", result{err: "forget its keys, because it has dedup.by=content", code: exitFailure}},
			{"alter by-key", result{err: "add --config dedup.by=key to keep them", code: exitFailure}},
			{"alter by-key --config dedup.by=key", result{out: "altered topic by-key: dedup.by=key\n"}},
			{"alter weak", result{out: "oncemq: warning: topic weak keeps overrides with which it stores copies or loses conflicts; " +
				"`oncemq topic describe` lists them\naltered topic weak: " + all}},
		} {
			runAt(t, addr, "topic "+step.line+" --idempotency-keys").check(t, step.line, step.want)
		}
	})
}

func TestIdempotencyKeysFlagReplacesEarlierDefaults(t *testing.T) {
	cluster := brokertest.Start(t, 1, func(_ int, cfg *broker.Config) { cfg.OldestVersion = true })
	node, addr := cluster.Broker(1).Node(), cluster.Addr(1)
	want := func(line, output string) {
		t.Helper()
		if got := runAt(t, addr, line); got.code != 0 || !strings.Contains(got.out, output) {
			t.Errorf("%s: %+v, want %q in the output", line, got, output)
		}
	}
	const protected = "dedup.by=header, dedup.conflict=dead-letter, dedup.header.match=ignore-case, dedup.scope=topic\n"

	want("topic create flagged --idempotency-keys", protected)
	want("topic create chosen --idempotency-keys --config dedup.conflict=drop", "dedup.conflict=drop, dedup.header.match=ignore-case")
	want("topic create strict --config dedup.by=header --config dedup.conflict=reject", "created")
	for _, topic := range []string{"plain", "later"} {
		want("topic create "+topic, "created")
	}
	want("topic create weak --config dedup.by=header", "created")
	want("topic alter plain --idempotency-keys --dry-run", "below cluster version 6, topic plain does not learn")
	want("topic alter plain --idempotency-keys", protected)

	if err := node.Finalize(t.Context(), nil); err != nil {
		t.Fatal(err)
	}
	want("topic describe weak", "keys hold per partition")
	want("topic describe flagged", "defaults from before cluster version 6: dedup.missing=store, dedup.window.ms=86400000\n")
	want("topic create weak --idempotency-keys --if-not-exists", "exists without the requested settings")
	want("topic alter weak --idempotency-keys", protected)
	want("topic alter strict --idempotency-keys", ": dedup.by=header, dedup.header.match=ignore-case, dedup.scope=topic\n")
	want("topic alter later --idempotency-keys", ": dedup.by=header\n")
	want("topic describe later", "keys hold in the whole topic")
}

// interrupter is a terminal whose user presses Ctrl-C when it shows the text at.
type interrupter struct {
	at        string
	shown     bytes.Buffer
	interrupt func()
}

func (w *interrupter) Write(text []byte) (int, error) {
	if bytes.Contains(text, []byte(w.at)) {
		w.interrupt()
	}
	return w.shown.Write(text)
}

// A step that added partitions by mistake would fail the next one, because a topic can only grow.
func TestAddingPartitionsCanBeCanceledAfterWarning(t *testing.T) {
	withBroker(t, filepath.Join(t.TempDir(), "data"), func(_ *rawclient.Client, addr string) {
		runAt(t, addr, "topic create a --config dedup.by=header --config dedup.scope=partition")
		for _, step := range []struct {
			flags string
			warns bool
			code  int
		}{
			{"-p 1", false, exitFailure},
			{"-p 2", true, exitInterrupted},
			{"-p 2 --dry-run", true, 0},
			{"-p 2 --yes", true, 0},
			{"-p 3 --config dedup.scope=topic", false, 0},
			{"-p 4 --config dedup.scope=partition", true, exitInterrupted},
			{"-p 4", false, 0},
		} {
			ctx, cancel := context.WithCancel(t.Context())
			terminal := &interrupter{at: "press Ctrl-C to cancel", interrupt: cancel}
			err := runIn(ctx, cmdutil.Env{Out: io.Discard, Err: terminal, ErrTerminal: true, Now: time.Now}, "topic alter a "+step.flags, "-b", addr)
			cancel()
			if shown := terminal.shown.String(); exitCode(err) != step.code || strings.Contains(shown, "make keys move") != step.warns {
				t.Errorf("%+v: error %v, stderr %q", step, err, shown)
			}
		}
	})
}

func TestKeysSurviveChangesOfScopeAndPartitions(t *testing.T) {
	withBroker(t, filepath.Join(t.TempDir(), "data"), func(_ *rawclient.Client, addr string) {
		produce := func(flags string) error {
			env := cmdutil.Env{In: strings.NewReader("40.00\n"), Out: io.Discard, Err: io.Discard, Now: time.Now, Random: rand.Float64}
			return runIn(t.Context(), env, "produce a "+flags, "-b", addr)
		}
		for _, step := range [][2]string{
			{"create a --config dedup.by=header --config dedup.scope=partition --config dedup.header.match=exact", "-p 0 -H idempotency-key=a:1"},
			{"alter a -p 2 --delete-config dedup.scope --delete-config dedup.header.match", "-p 1 -H Idempotency-Key=a:1"},
			{"alter a -p 3", "-p 2 --idempotency-run a"},
			{"alter a --config dedup.scope=partition --config dedup.header.match=exact", "-p 0 --idempotency-run a"},
		} {
			if got, err := runAt(t, addr, "topic "+step[0]), produce(step[1]); got.code != 0 || err != nil {
				t.Fatalf("%q: %+v, then %v", step, got, err)
			}
		}
		runAt(t, addr, "consume a -e").check(t, "stored", result{out: "40.00\n"})

		runAt(t, addr, "topic alter a --delete-config dedup.scope")
		const want = "line 1: idempotency key has 1025 bytes"
		if err := produce("--idempotency-run " + strings.Repeat("a", 1023)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("long key: error %v, want %q", err, want)
		}
	})
}
