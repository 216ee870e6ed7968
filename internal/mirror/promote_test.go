package mirror_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/mirror"
	"github.com/oncemq/oncemq/internal/testutil/sourcelog"
	"github.com/oncemq/oncemq/internal/testutil/testsize"
)

// A committed offset is written as TOPIC/PARTITION@OFFSET, such as "pay/0@7".

const promotionTimeout = time.Minute

func (w *world) promote(cfg mirror.Config, how mirror.Promotion) (mirror.Report, error) {
	ctx, cancel := context.WithTimeout(w.t.Context(), promotionTimeout)
	defer cancel()
	return mirror.Promote(ctx, cfg, how)
}

func (w *world) force(standby *site) mirror.Report {
	w.t.Helper()
	report, err := w.promote(w.config(standby, standby, func(cfg *mirror.Config) { cfg.Source = nil }), mirror.Promotion{Force: true})
	w.must(err)
	return report
}

// wantNotReady requires that a planned promotion fails without waiting, and changes nothing.
func (w *world) wantNotReady(source endpoint, standby *site, reason string) {
	w.t.Helper()
	states, began := standby.states(), time.Now()

	_, err := w.promote(w.config(source, standby), mirror.Promotion{})
	if errors.Is(err, mirror.ErrNoMirrors) || !errors.Is(err, mirror.ErrNotReady) || time.Since(began) >= promotionTimeout {
		w.t.Fatalf("planned promotion after %v: %v, want ErrNotReady at once", time.Since(began), err)
	}
	wantText(w.t, "error", err.Error(), reason)
	standby.wantStates(states)
}

func (s *site) setState(topic string, state adminapi.MirrorState) {
	s.t.Helper()
	mirrors, err := s.Mirrors(s.t.Context(), topic)
	s.must(err)
	_, err = callNode(s.t.Context(), s, adminapi.SetMirrorState, adminapi.MirrorChange{Topics: [][16]byte{mirrors[0].ID}, State: state})
	s.must(err)
}

func TestPlannedPromotionWaitsUntilNothingIsLeft(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		source, standby := w.startWithPay(1)
		source.createTopic("other", 1)
		source.produce("pay", 0, "a", "b")
		source.commit("billing", "pay", 1)
		source.join("unrelated", "other")
		pay := selecting("pay|new", "")
		c := w.startCaughtUp(source, standby, pay)
		c.stop()

		// Each step removes a reason to wait, and adds the next.
		catchUp := func() {
			c := w.startCaughtUp(source, standby, pay)
			c.stop()
		}
		undo := source.join("billing", "pay")
		steps := []struct {
			reason string
			next   func()
		}{
			{`group "billing" has members on the source`, func() { undo(); undo = source.join("newcomer", "pay") }},
			{`group "newcomer" has members on the source`, func() {
				undo()
				end := source.begin("open", "pay", "c")
				undo = func() { end(kgo.TryCommit) }
			}},
			{"pay/0: a transaction is open on the source at offset 2", func() { undo() }},
			{"pay/0 is behind the source", func() { catchUp(); source.commit("billing", "pay", 4) }},
			{`the offsets of group "billing" are not copied yet`, func() { catchUp(); source.deleteRecords("pay", 1) }},
			{"log start offset is not copied yet", func() { catchUp(); source.alterTopic("pay", "retention.ms=864000000") }},
			{"flags in retention.ms", func() { catchUp(); source.createTopic("new", 1) }},
			{"topic new has no mirror yet", catchUp},
		}

		report, err := w.promote(w.config(source, standby, pay), mirror.Promotion{Waiting: func(reason string) {
			if len(steps) == 0 {
				t.Fatalf("the promotion still waits: %s", reason)
			}
			wantText(t, "reason", reason, steps[0].reason)
			steps[0].next()
			steps = steps[1:]
		}})
		w.must(err)

		ends := []mirror.PartitionEnd{{Topic: "new"}, {Topic: "pay", Start: 1, End: 4}}
		if len(steps) > 0 || !slices.Equal(report.Partitions, ends) || !slices.Equal(report.Groups, []string{"billing"}) || len(report.Warnings) != 1 {
			t.Fatalf("with %d steps left, the report is %+v", len(steps), report)
		}
		wantText(t, "warnings", fmt.Sprint(report.Warnings), "delete old records even if nobody has processed them: pay; ")
		standby.wantStates("")
		standby.wantCopyOf(source, "pay")
		standby.wantOffsets("billing", "pay/0@4")
		standby.wantOffsets("oncemq-mirror", "")
		standby.produce("pay", 0, "d")

		if _, err := w.promote(w.config(source, standby, pay), mirror.Promotion{}); !errors.Is(err, mirror.ErrNoMirrors) {
			t.Errorf("second promotion: %v, want ErrNoMirrors", err)
		}
	})
}

func TestPlannedPromotionNamesItsLastReason(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		source, standby := w.startDivergenceTest()
		source.change(func() { source.groups["billing"].pending = true })
		w.startCaughtUp(source, standby)

		_, err := w.promote(w.config(source, standby), mirror.Promotion{})
		if !errors.Is(err, mirror.ErrNotReady) {
			t.Fatalf("Promote: %v, want ErrNotReady", err)
		}
		wantText(t, "error", err.Error(), `group "billing" has offsets in an open transaction`)
		standby.wantStates("pay:copying")

		source.change(func() { source.groups["billing"].pending = false })
		_, err = w.promote(w.config(source, standby), mirror.Promotion{})
		w.must(err)
	})
}

// accept-loss and restore --skip-corrupt can remove a mirror's oldest records, and copying only appends.
func TestPlannedPromotionRejectsAMirrorThatLostItsOldestRecords(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		source, standby := w.startWithPay(1)
		source.produce("pay", 0, "a", "b")
		w.startCaughtUp(source, standby)

		copier := kadm.NewClient(standby.newClient(kgo.ClientID(adminapi.CopierClientID)))
		deleted, err := copier.DeleteRecords(t.Context(), kadm.Offsets{"pay": {0: {Topic: "pay", At: 1}}})
		w.must(errors.Join(err, deleted.Error()))

		w.wantNotReady(source, standby, "pay/0 lacks the offsets 0 to 0")
	})
}

func TestPlannedPromotionNoticesAProducerThatStillRuns(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		source, standby := w.startDivergenceTest()
		w.startCaughtUp(source, standby)

		const records = 20
		go func() {
			for range records {
				source.produce("pay", "late")
				w.pause(time.Second)
			}
		}()

		report, err := w.promote(w.config(source, standby), mirror.Promotion{})
		w.must(err)
		if end := report.Partitions[0].End; end != 4+records {
			t.Errorf("the mirror was promoted at offset %d, before the producer's last record", end)
		}
		w.pause(records * time.Second)
	})
}

func TestResumedPromotionNoticesAProducerThatStillRuns(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		source, standby := w.startDivergenceTest()
		w.startCaughtUp(source, standby)
		standby.setState("pay", adminapi.MirrorSealed)

		time.AfterFunc(time.Second, func() { source.produce("pay", "late") })
		w.wantPromotionSucceeds(w.config(source, standby))

		w.pause(time.Second)
		standby.wantCopyOf(source, "pay")
	})
}

func TestPlannedPromotionUnsealsOnADifference(t *testing.T) {
	for name, change := range map[string]func(*kafka){
		"record": func(k *kafka) { k.produce("pay", "late") },
		"offset": func(k *kafka) { k.commit("billing", "pay", 4) },
		"topic":  func(k *kafka) { k.createTopic("new") },
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world) {
				source, standby := w.startDivergenceTest()
				w.startCaughtUp(source, standby)

				// The source changes between the first comparison and the seal.
				changeOnce := sync.OnceFunc(func() { change(source) })
				cfg := w.config(source, standby)
				cfg.Destination = append(cfg.Destination, w.dialer("promote", func(_ kmsg.Key, frame []byte) error {
					if bytes.Contains(frame, []byte(adminapi.MirrorSealed)) {
						changeOnce()
					}
					return nil
				}))

				waits := 0
				report, err := w.promote(cfg, mirror.Promotion{Waiting: func(string) { waits++ }})
				w.must(err)
				if waits == 0 || len(report.Partitions) != len(source.topics) {
					t.Errorf("after %d waits, the report is %+v", waits, report)
				}
				standby.wantStates("")
				standby.wantCopyOf(source, "pay")
				standby.wantOffsets("billing", fmt.Sprint("pay/0@", source.groups["billing"].offsets["pay"]))
			})
		})
	}
}

// Each promotion dies one request later than the one before it, and is then repeated.
func TestPromotionThatDiesAtAnyRequestCanBeRepeated(t *testing.T) {
	for _, force := range []bool{false, true} {
		t.Run(fmt.Sprint("force=", force), func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world) {
				source, standby := w.startKafka(), w.startSite(1)
				left := make(map[string]bool)

				for n, died := int64(0), true; died; n += testsize.Pick[int64](3, 1) {
					topic := fmt.Sprint("pay", n)
					only := selecting(topic, "")
					source.createTopic(topic)
					source.produce(topic, "a")
					w.startCaughtUp(source, standby, only).stop()

					ctx, cancel := context.WithCancel(t.Context())
					dialer, failed := w.failAfter(n, cancel)
					cfg := w.config(source, standby, only)
					cfg.Destination = append(cfg.Destination, dialer)
					_, _ = mirror.Promote(ctx, cfg, mirror.Promotion{Force: force})
					cancel()
					died = failed()

					state := "promoted"
					if mirrors := standby.mirrors(); len(mirrors) > 0 {
						state = string(mirrors[0].State)
					}
					left[state] = true

					report, err := w.promote(w.config(source, standby, only), mirror.Promotion{Force: force})
					if errors.Is(err, mirror.ErrNoMirrors) != (state == "promoted") || report.Resumed != (state == "sealed") {
						t.Fatalf("after %d requests have left the mirror %s: report = %+v, error = %v", n, state, report, err)
					}
					standby.wantStates("")
					standby.wantOffsets("oncemq-mirror", "")
					standby.wantCopyOf(source, topic)
				}

				if len(left) != 3 {
					t.Errorf("the promotions died in the states %v, want all three", left)
				}
			})
		})
	}
}

func TestInterruptedPlannedPromotionConsidersOnlySealedMirrors(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		source, standby := w.startDivergenceTest()
		source.createTopic("first")
		c := w.startCaughtUp(source, standby)

		// With only some mirrors sealed, nothing has been promoted, and the copier must go on.
		standby.setState("pay", adminapi.MirrorSealed)
		c.heldBack("sealed")
		source.produce("pay", "c")
		ctx, cancel := context.WithCancel(t.Context())
		_, err := mirror.Promote(ctx, w.config(source, standby), mirror.Promotion{Waiting: func(string) { cancel() }})
		wantText(t, "error", fmt.Sprint(err), "pay/0 is behind the source")
		c.checkpoint()

		standby.setState("pay", adminapi.MirrorSealed)
		standby.setState("first", adminapi.MirrorSealed)
		standby.setState("first", adminapi.MirrorPromoted)
		standby.join("billing", "first")

		report, err := w.promote(w.config(source, standby), mirror.Promotion{})
		w.must(err)
		if want := []mirror.PartitionEnd{{Topic: "pay", End: 5}}; !report.Resumed || !slices.Equal(report.Partitions, want) {
			t.Errorf("report = %+v, want a resumed promotion of %+v", report, want)
		}
		standby.wantOffsets("oncemq-mirror", "")
	})
}

func TestForcedPromotionAsksFirstAndReportsFinalEnds(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		source, standby := w.startDivergenceTest()
		source.createTopic("keyed", "dedup.by=key")
		source.createTopic("other")
		c := w.startCaughtUp(source, standby)
		source.edit("other", func(l *kafkaTopic) { l.Append(sourcelog.Transactional, 5, "x", "x") })
		c.heldBack("a transaction is open")
		cfg := w.config(source, standby, selecting("pay|keyed", ""))

		declined := errors.New("declined")
		if _, err := w.promote(cfg, mirror.Promotion{Force: true, Confirm: func(mirror.Report) error { return declined }}); err != declined {
			t.Fatalf("Promote: %v, want the error of Confirm", err)
		}
		standby.wantStates("keyed:copying other:copying pay:copying")

		report, err := w.promote(cfg, mirror.Promotion{Force: true, Confirm: func(r mirror.Report) error {
			if r.Partitions[1].End != 4 || !r.Checkpoint.Equal(c.Progress().Checkpoint.Truncate(time.Millisecond)) {
				t.Errorf("report to confirm = %+v, want the end 4 and the checkpoint of %v", r, c.Progress().Checkpoint)
			}
			source.produce("pay", "c")
			c.reaches("pay", 0, 5)
			return nil
		}})
		w.must(err)

		if report.Partitions[1].End != 5 || !slices.Equal(report.Groups, []string{"billing"}) {
			t.Errorf("report = %+v, want the end 5 and the group", report)
		}
		wantText(t, "warnings", fmt.Sprint(report.Warnings), "for longer than the source did: keyed", "a transaction is open")
		standby.wantStates("other:copying")
		standby.wantOffsets("oncemq-mirror", "other/0@0")
	})
}

// payments is the load of TestResendAfterForcedPromotionStoresEachPaymentOnce.
type payments struct {
	*world
	acknowledged []time.Time // by payment
}

const paymentPartitions = 3

func (p *payments) send(client *kgo.Client, number, partition int) {
	p.t.Helper()
	r := &kgo.Record{
		Topic: "pay", Partition: int32(partition % paymentPartitions), Key: fmt.Append(nil, number), Value: []byte("payment"),
		Timestamp: time.Now().AddDate(-1, 0, 0), // long before the window
	}
	p.world.send(client, r)
}

// derive writes a receipt for each payment that the group "receipts" has not read, and then
// commits.
func derive(s *site) {
	s.t.Helper()
	committed, err := s.Admin.FetchOffsets(s.t.Context(), "receipts")
	s.must(err)
	offsets := committed.Offsets()

	for partition, l := range s.logs("pay") {
		from, _ := offsets.Lookup("pay", int32(partition))
		for _, r := range l.records {
			if r.Offset >= from.At {
				s.produce("receipts", 0, r.Key)
			}
		}
		offsets.AddOffset("pay", int32(partition), l.end, -1)
	}
	s.must(s.Admin.CommitAllOffsets(s.t.Context(), "receipts", offsets))
}

func countKeys(logs []partitionLog) map[string]int {
	counts := make(map[string]int)
	for _, l := range logs {
		for _, r := range l.records {
			counts[r.Key]++
		}
	}
	return counts
}

func TestResendAfterForcedPromotionStoresEachPaymentOnce(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		source, standby := w.startSite(1), w.startSite(3)
		source.createTopic("pay", paymentPartitions, "dedup.by=key", "dedup.scope=topic")
		source.createTopic("receipts", 1)
		w.startCaughtUp(source, standby)

		// An open transaction holds back the receipts but not the payments. Then the link fails
		// too.
		p := &payments{world: w}
		const total = 80
		for number := range total {
			switch number {
			case 50:
				source.begin("late", "receipts", "undecided")
			case 75:
				w.net.Isolate("copier")
			}

			p.send(source.Kafka, number, number)
			p.send(source.Kafka, number/2, number) // a duplicate, which the source drops
			p.acknowledged = append(p.acknowledged, time.Now())

			if number%5 == 0 {
				derive(source)
			}
			w.pause(100 * time.Millisecond)
		}
		source.Stop(1)
		w.net.Reconnect("copier")

		report := w.force(standby)
		survivors := len(countKeys(standby.logs("pay")))
		resent := 0
		for number, at := range p.acknowledged {
			if !at.Before(report.Checkpoint) {
				p.send(standby.Kafka, number, number+1)
				resent++
			}
		}
		if survivors == total || resent == total || survivors+resent <= total {
			t.Fatalf("%d payments have survived and %d were resent, want both to be a part and to overlap", survivors, resent)
		}

		derive(standby)
		stored, receipts := countKeys(standby.logs("pay")), countKeys(standby.logs("receipts"))
		for number := range total {
			if key := strconv.Itoa(number); stored[key] != 1 || receipts[key] == 0 {
				t.Errorf("payment %d is stored %d times, and has %d receipts", number, stored[key], receipts[key])
			}
		}
		if receipts["undecided"] > 0 {
			t.Error("the standby has a record of an open transaction")
		}
	})
}
