package mirror_test

import (
	"fmt"
	"strconv"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/mirror"
	"github.com/oncemq/oncemq/internal/testutil/memnet"
)

// A committed offset is written as TOPIC/PARTITION@OFFSET, such as "pay/0@7".

// loseSplitSite lets a service turn orders into payments, each topic with its own copier. That of the
// payments dies first. The service deletes the orders that it has finished. The result is the standby and
// the number of orders.
func (w *world) loseSplitSite(finally ...func(*mirror.Config)) (_ *site, orders int64) {
	source, standby := w.startSite(1), w.startSite(1)
	source.createTopic("orders", 1)
	source.createTopic("payments", 1)
	input := w.startCopier(source, standby, selecting("orders", ""))
	output := w.startCopier(source, standby, selecting("payments", ""))

	for orders < 50 {
		if orders == 40 {
			output.stop()
		}
		source.produce("orders", 0, strconv.FormatInt(orders, 10))
		source.produce("payments", 0, strconv.FormatInt(orders, 10))
		orders++
		source.commit("service", "orders", orders)
		source.moveShareGroup("workers", "orders", orders)
		w.pause(interval / 4)
	}
	source.deleteRecords("orders", orders)
	input.stop()
	input = w.startCopier(source, standby, append(finally, selecting("orders", ""))...)
	input.checkpoint()
	input.stop()
	source.Stop(1)
	return standby, orders
}

func TestForcedPromotionRewindsGroupsThatAreAheadOfAnotherCopier(t *testing.T) {
	for name, selections := range map[string][]string{"at once": {""}, "input first": {"orders", "payments"}, "output first": {"payments", "orders"}} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world) {
				standby, orders := w.loseSplitSite()
				paid := standby.logs("payments")[0].end

				var rewinds []mirror.Rewind
				for _, topics := range selections {
					var planned []mirror.Rewind
					report, err := w.promote(w.config(standby, standby, selecting(topics, "")), mirror.Promotion{Force: true, Confirm: func(r mirror.Report) error {
						planned = r.Rewinds
						return nil
					}})
					w.must(err)
					if fmt.Sprint(planned) != fmt.Sprint(report.Rewinds) || len(report.Differences) > 0 {
						t.Errorf("report = %+v, want the rewinds %+v that were confirmed, and no difference", report, planned)
					}
					rewinds = append(rewinds, report.Rewinds...)
				}

				// Four checkpoints have 16 orders.
				if len(rewinds) != 2 || rewinds[0].From != orders || rewinds[0].To > paid || rewinds[1].To > paid || rewinds[0].To < paid-16 {
					t.Fatalf("rewinds = %+v, want both groups to go from %d to a little before %d", rewinds, orders, paid)
				}
				standby.wantOffsets("service", fmt.Sprint("orders/0@", rewinds[0].To))
				standby.wantStartOffsets("workers", fmt.Sprint("orders/0@", rewinds[1].To))
			})
		})
	}
}

func TestRewindStopsAtTheLogStartOffset(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		later := func(cfg *mirror.Config) { cfg.Now = func() time.Time { return time.Now().Add(2 * time.Hour) } }
		standby, orders := w.loseSplitSite(later)
		report, err := w.promote(w.config(standby, standby, later), mirror.Promotion{Force: true})
		w.must(err)

		standby.wantOffsets("service", fmt.Sprint("orders/0@", orders))
		wantText(t, "differences", fmt.Sprint(report.Differences), `group "service" may be ahead in orders`, "no longer has all records")
	})
}

// An application resends its payments from that time on, so a later one would lose some.
func TestForcedPromotionRemembersTheLastCheckpoint(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		source, standby := w.startDivergenceTest()
		w.startCaughtUp(source, standby).stop()
		last := *standby.status("pay").Checkpoint
		w.pause(time.Minute)

		_, err := w.promote(w.config(source, standby), mirror.Promotion{Force: true})
		w.must(err)

		promotions, err := standby.Promotions(t.Context(), "pay")
		w.must(err)
		if got := promotions["pay"].Checkpoint; got == nil || !got.Equal(last) {
			t.Errorf("remembered checkpoint = %v, want %v", got, last)
		}
	})
}

func TestForcedPromotionKeepsCheckpointsThatItCannotRead(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		source, standby := w.startDivergenceTest()
		c := w.startCaughtUp(source, standby)
		c.stop()

		cfg := w.config(source, standby, selecting("pay,pya", ""))
		cfg.Destination = append(cfg.Destination, w.dialer("promote", func(key kmsg.Key, _ []byte) error {
			if key == kmsg.OffsetFetch {
				return errCut
			}
			return nil
		}))
		report, err := w.promote(cfg, mirror.Promotion{Force: true})
		w.must(err)
		wantText(t, "report", fmt.Sprint(report), "the checkpoints are unknown", "cannot be rewound", `"pya" in --topics matches no mirror`)

		_, err = w.promote(w.config(source, standby), mirror.Promotion{Force: true})
		wantText(t, "error", fmt.Sprint(err), "the last promotion was "+c.Progress().Checkpoint.UTC().Format(time.RFC3339))
	})
}

func TestForcedPromotionListsTheGroupsThatItMayNotRewind(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		standby, orders := w.loseSplitSite()
		report, err := w.promote(w.config(standby, standby), mirror.Promotion{Force: true, KeepOffsets: true})
		w.must(err)

		standby.wantOffsets("service", fmt.Sprint("orders/0@", orders))
		wantText(t, "differences", fmt.Sprint(report.Differences), `group "service" may be ahead in orders`, `group "workers" may be ahead`)
	})
}

func TestCheckpointInAChainIsThatOfTheFirstMirror(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		first, second, third := w.startSite(1), w.startSite(1), w.startSite(1)
		first.createTopic("pay", 1)
		first.createTopic("scratch", 1)
		first.produce("pay", 0, "a")
		near := w.startCopier(first, second, selecting("", "missing"))
		near.checkpoint()
		far := w.startCopier(second, third)
		far.checkpoint()

		first.deleteTopic("scratch")
		w.pause(10 * interval)
		far.checkpoint()
		if status := third.status("pay"); status.Fault != "" {
			t.Errorf("status in a healthy chain = %+v", status)
		}

		near.stop()
		limit := *second.status("pay").Checkpoint
		w.pause(time.Minute)
		first.produce("pay", 0, "b")
		w.pause(10 * interval)

		if status := third.status("pay"); !status.Checkpoint.Equal(limit) || !far.Progress().Checkpoint.Equal(limit) {
			t.Errorf("status = %+v and progress = %+v, want the checkpoint %v", status, far.Progress(), limit)
		}
		third.wantDifferences("pay", `on the source, which is itself a mirror: "missing" in --groups`)
		w.wantNotReady(second, third, "topic pay is itself a mirror on the source")
		if got := w.force(third).Checkpoint; !got.Equal(limit) {
			t.Errorf("the forced promotion reports the checkpoint %v, want %v", got, limit)
		}
	})
}

// No copier runs that would notice the loss.
func TestCheckpointOfARestoredStandbyIsNotAheadOfItsRecords(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		source, standby := w.startDivergenceTest()
		w.startCaughtUp(source, standby).stop()

		// The partition has lost records, and the coordinator has not.
		checkpoint := kadm.Offset{Topic: "pay", At: 9, LeaderEpoch: -1, Metadata: adminapi.Checkpoint{Time: time.Now().UnixMilli()}.Encode()}
		asCopier := kadm.NewClient(standby.newClient(kgo.ClientID(adminapi.CopierClientID)))
		w.must(asCopier.CommitAllOffsets(t.Context(), adminapi.CheckpointGroup, kadm.Offsets{"pay": {0: checkpoint}}))

		if status := standby.status("pay"); status.Checkpoint != nil || status.Fault == "" {
			t.Errorf("status = %+v, want a fault and no checkpoint", status)
		}
		report := w.force(standby)
		if !report.Checkpoint.IsZero() {
			t.Errorf("the forced promotion reports the checkpoint %v", report.Checkpoint)
		}
		wantText(t, "warnings", fmt.Sprint(report.Warnings), "has lost records of its last checkpoint", adminapi.NotComparedWarning)
	})
}

func TestForcedPromotionDistrustsACheckpointInTheFuture(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		source, standby := w.startDivergenceTest()
		w.startCaughtUp(source, standby, func(cfg *mirror.Config) { cfg.Now = func() time.Time { return time.Now().Add(time.Hour) } })

		report := w.force(standby)
		if !report.Checkpoint.IsZero() {
			t.Errorf("the forced promotion reports the checkpoint %v", report.Checkpoint)
		}
		wantText(t, "warnings", fmt.Sprint(report.Warnings), "is in the future")
	})
}

func TestForcedPromotionGoesOnWithoutOneNode(t *testing.T) {
	for name, fail := range map[string]func(*site, int){
		"stopped": (*site).Stop,
		"paused": func(s *site, node int) {
			s.Stop(node)
			s.net.Route(s.Addr(node), memnet.NewListener())
		},
	} {
		for node := 1; node <= 3; node++ {
			t.Run(fmt.Sprint(name, " node ", node), func(t *testing.T) {
				inWorld(t, func(t *testing.T, w *world) {
					source, standby := w.startSite(1), w.startSite(3)
					source.createTopic("scratch", 3)
					source.createTopic("pay", 3)
					source.commit("billing", "pay", 0)
					for _, topic := range []string{"scratch", "pay"} {
						c := w.startCopier(source, standby, selecting(topic, ""), func(cfg *mirror.Config) {
							cfg.Replication = map[string]int16{"scratch": 1, "pay": 3}[topic]
						})
						c.checkpoint()
						c.stop()
					}

					fail(standby, node)
					began := time.Now()
					cfg := w.config(standby, standby, func(cfg *mirror.Config) { cfg.Timeout = mirror.DefaultTimeout })
					report, err := mirror.Promote(t.Context(), cfg, mirror.Promotion{Force: true})
					w.must(err)

					// No request may have waited for the whole timeout, in virtual time.
					if took := time.Since(began); took >= mirror.DefaultTimeout || report.Checkpoint.IsZero() || len(report.Groups) != 1 {
						t.Errorf("after %v, the report is %+v", took, report)
					}
					wantText(t, "differences", fmt.Sprint(report.Differences), "records: scratch/", "is unavailable")
					w.net.Route(standby.Addr(node), nil)
					standby.connect()
					standby.wantStates("")
				})
			})
		}
	}
}
