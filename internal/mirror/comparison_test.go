package mirror_test

import (
	"errors"
	"fmt"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/mirror"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

// A committed offset is written as TOPIC/PARTITION@OFFSET, such as "pay/0@7".

func overriding(topics string, values map[string]string) func(*mirror.Config) {
	return func(cfg *mirror.Config) {
		pattern, _ := mirror.NewPattern(topics)
		cfg.Overrides = append(cfg.Overrides, mirror.Override{Topics: pattern, Values: values})
	}
}

func TestListedNamesAreCopiedAndUnmatchedOnesAreDifferences(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		source, standby := w.startKafkaWithPay()
		source.createTopic("__connect-offsets")
		source.produce("pay", "a")
		source.produce("__connect-offsets", "b")
		source.commit("billing", "pay", 1)
		source.commit("audit", "pay", 0)

		typos := selecting("pay,__connect-offsets,ordres", "billing,audit,biling")
		c := w.startCaughtUp(source, standby, typos, overriding("pya", map[string]string{"dedup.by": "key"}))
		standby.wantCopyOf(source, "pay", "__connect-offsets")
		standby.wantOffsets("billing", "pay/0@1")
		standby.wantOffsets("audit", "pay/0@0")
		standby.wantDifferences("pay", `records: "ordres" in --topics`, `offsets: "biling" in --groups`, `settings: "pya" is given settings`)

		_, err := w.promote(w.config(source, standby, selecting("", "biling")), mirror.Promotion{})
		if !errors.Is(err, mirror.ErrNotReady) {
			t.Fatalf("planned promotion: %v, want ErrNotReady", err)
		}
		wantText(t, "error", err.Error(), `"biling" in --groups matches no group`)

		w.wantNotReady(source, standby, `"pya" is given settings`)

		declined := errors.New("declined")
		_, err = w.promote(w.config(source, standby), mirror.Promotion{Force: true, Confirm: func(r mirror.Report) error {
			wantText(t, "differences to confirm", fmt.Sprint(r.Differences), "ordres", "biling", "pya")
			return declined
		}})
		if !errors.Is(err, declined) {
			t.Fatalf("forced promotion: %v, want the error of Confirm", err)
		}

		c.stop()
		w.startCaughtUp(source, standby)
		standby.wantDifferences("pay")
	})
}

func TestOverridesReachSomeExistingMirrorsAndStay(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		source, standby := w.startWithPay(1)
		source.createTopic("clicks", 1)

		for i, changes := range [][]func(*mirror.Config){nil, {overriding("pay", map[string]string{"dedup.by": "key"})}, nil} {
			w.startCaughtUp(source, standby, changes...).stop()

			want := map[bool]string{true: "none none", false: "key none"}[i == 0]
			if got := standby.setting("pay", "dedup.by") + " " + standby.setting("clicks", "dedup.by"); got != want {
				t.Fatalf("after copier %d, dedup.by of pay and clicks = %s, want %s", i, got, want)
			}
		}

		w.wantPromotionSucceeds(w.config(source, standby))
	})
}

func TestDeletedTopicHoldsNothingBack(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		source, standby := w.startSite(1), w.startSite(1)
		for _, topic := range []string{"pay", "scratch"} {
			source.createTopic(topic, 1)
			source.produce(topic, 0, "a", "b")
			source.commit("billing", topic, 1)
		}
		c := w.startCaughtUp(source, standby)

		source.deleteTopic("scratch")
		source.commit("billing", "pay", 2)
		source.alterTopic("pay", "retention.ms=-1")
		w.pause(10 * interval)
		c.checkpoint()
		standby.wantOffsets("billing", "pay/0@2 scratch/0@1")
		standby.wantLog("scratch", "[0,2) [0:a=a 1:b=b]")
		wantText(t, "fault of the deleted topic", standby.status("scratch").Fault, "the source has deleted the topic")
		if status := standby.status("pay"); status.Fault != "" || standby.setting("pay", "retention.ms") != "-1" {
			t.Errorf("status = %+v, want no fault and the new setting", status)
		}

		report, err := w.promote(w.config(source, standby), mirror.Promotion{})
		w.must(err)
		wantText(t, "warnings", fmt.Sprint(report.Warnings), "the source has deleted topic scratch")
		if report.Checkpoint.Before(c.Progress().Checkpoint.Add(-2 * interval)) {
			t.Errorf("the report has the checkpoint %v of the deleted topic", report.Checkpoint)
		}
	})
}

// A topic that the user may no longer describe can have new records, which groups must not be ahead of.
func TestHiddenTopicIsNotTakenForDeleted(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		source, standby := w.startDivergenceTest()
		source.createTopic("receipts")
		c := w.startCaughtUp(source, standby)

		source.edit("receipts", func(l *kafkaTopic) { l.codes[kmsg.Metadata] = kerr.TopicAuthorizationFailed })
		source.commit("billing", "pay", 2)
		c.heldBack("topic receipts")
		standby.wantOffsets("billing", "pay/0@1")
	})
}

// The source goes back to a time with other settings, ACLs, offsets and log start offsets.
func TestRestoredSourceTakesNothingFromTheStandby(t *testing.T) {
	for i := range 8 {
		restarted, refilled, split := i&1 != 0, i&2 != 0, i&4 != 0
		t.Run(fmt.Sprintf("restarted=%t, refilled=%t, split=%t", restarted, refilled, split), func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world) { w.testRestoredSource(restarted, refilled, split) })
		})
	}
}

func (w *world) testRestoredSource(restarted, refilled, split bool) {
	source, standby := w.startSecuredSite(), w.startSecuredSite()
	asAdmin := func(cfg *mirror.Config) {
		cfg.Source = append(cfg.Source, source.login...)
		cfg.Destination = append(cfg.Destination, standby.login...)
		cfg.ACLs = true
	}
	for _, topic := range []string{"pay", "idle"} {
		source.createTopic(topic, 1, "retention.ms=3600000")
		source.produce(topic, 0, "a")
	}
	snapshot := source.Config(1).FS.(*memfs.FS).KillClone()

	for _, topic := range []string{"pay", "idle"} {
		source.alterTopic(topic, "retention.ms=-1", "dedup.by=key")
	}
	app := kadm.NewACLs().Topics("pay").Allow("User:app").AllowHosts().ResourcePatternType(kadm.ACLPatternLiteral).Operations(kadm.OpWrite)
	_, err := source.Admin.CreateACLs(w.t.Context(), app)
	w.must(err)
	source.produce("pay", 0, "b", "c")
	source.commit("billing", "pay", 2)
	source.commit("newcomer", "idle", 1)
	selections := map[bool][]string{false: {""}, true: {"pay", "idle"}}[split]
	var copiers []*copier
	for _, topics := range selections {
		c := w.startCaughtUp(source, standby, asAdmin, selecting(topics, ""))
		copiers = append(copiers, c)
	}

	// New records can hide that the log is shorter than the mirror.
	w.net.Isolate("copier")
	source.Stop(1)
	source.Config(1).FS = snapshot
	source.Restart(1)
	source.connect()
	if refilled {
		source.produce("pay", 0, "x", "y", "z")
	}
	source.deleteRecords("idle", 1)
	for i, c := range copiers {
		if restarted {
			c.stop()
			copiers[i] = w.startCopier(source, standby, asAdmin, selecting(selections[i], ""))
		}
	}
	w.net.Reconnect("copier")
	copiers[0].heldBack("pay/0 is stopped")

	// The second copier has only the topic that looks intact.
	if split {
		copiers[1].checkpoint()
		wantText(w.t, "differences", fmt.Sprint(standby.status("idle").Differences), "the source has lost records of mirror pay")
	}

	for _, topic := range []string{"pay", "idle"} {
		if got := standby.setting(topic, "retention.ms") + " " + standby.setting(topic, "dedup.by"); got != "-1 key" {
			w.t.Errorf("retention.ms and dedup.by of %s = %s, want -1 key", topic, got)
		}
	}
	acls, err := standby.Admin.DescribeACLs(w.t.Context(), app)
	if err != nil || len(acls[0].Described) != 1 {
		w.t.Errorf("ACLs of the application = %+v, %v; want the one that was copied", acls, err)
	}
	standby.wantOffsets("billing", "pay/0@2")
	standby.wantOffsets("newcomer", "idle/0@1")
	standby.wantLog("idle", "[0,1) [0:a=a]")

	_, err = w.promote(w.config(source, standby, asAdmin), mirror.Promotion{Force: true})
	w.must(err)
	standby.produce("pay", 0, "c")
	standby.wantLog("pay", "[0,3) [0:a=a 1:b=b 2:c=c]")
}
