//go:build integration

package nodesim

import (
	"flag"
	"fmt"
	"runtime"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

var months = flag.Int("months", baselineMonths+1, "number of months that TestYears runs")

const (
	daysPerMonth = 30
	// checkInterval replaces the intervals of the brokers' periodic checks. Two years of heartbeats
	// would take weeks to compute, so the clocks skip most of each day, and the timers then run for
	// one such interval.
	checkInterval = 500 * time.Millisecond
	// veteran is never restarted, so that it shows what a process accumulates.
	veteran nodeID = 3
)

// finiteExpiry and yearSettings give everything a finite age. With the defaults, records and offsets
// would stay, and hide what grows by mistake.
var finiteExpiry = staticSettings{records: week, offsets: week}

func yearSettings() map[string]string {
	settings := withShareSettings(map[string]string{
		"group.initial.rebalance.delay.ms":      "0",
		"group.consumer.min.session.timeout.ms": "6000",
		"group.consumer.session.timeout.ms":     "6000",
		"producer.id.expiration.ms":             fmt.Sprint(day.Milliseconds()),
		"transaction.state.log.num.partitions":  "3",
	})
	for _, name := range []string{
		"log.cleaner.backoff.ms", "log.erase.interval.ms", "log.retention.check.interval.ms",
		"offsets.retention.check.interval.ms", "producer.id.expiration.check.interval.ms",
	} {
		settings[name] = fmt.Sprint(checkInterval.Milliseconds())
	}
	return settings
}

// years is a cluster that runs through a calendar. All of it happens on one goroutine.
type years struct {
	*cluster
	d     rng
	today int // counts from 0
	ids   map[string]topicID
	// timedOut is set once a request has not succeeded.
	timedOut bool
	// written has the times of each topic's records, for the topics whose retention is checked.
	written map[string][]writtenRecord
}

// A cluster gets the same jobs every day and every month, each under new names, while two of its
// nodes restart. The test measures the whole heap, so it must not run in parallel with others.
func TestYears(t *testing.T) {
	w := startWatchdog(t.Name())
	defer w.stop()
	defer func(rate int) { runtime.MemProfileRate = rate }(runtime.MemProfileRate)
	runtime.MemProfileRate = heapSampleBytes

	synctest.Test(t, func(t *testing.T) {
		defer w.feed()()

		y := &years{
			cluster: newCluster(*firstSeed), d: newRNG(*firstSeed),
			ids: map[string]topicID{}, written: map[string][]writtenRecord{},
		}
		defer y.finish(t, fmt.Sprint("seed ", *firstSeed))

		y.overrides = yearSettings()
		y.startAll(nodes...)
		y.setUpJobs()

		var footprints []footprint
		for month := 1; month <= *months && !y.failed(); month++ {
			y.runMonth(month)
			if y.failed() {
				return
			}
			y.checkExpired()

			footprints = append(footprints, y.measure())
			t.Logf("month %2d: %v", month, footprints[month-1])
			y.checkFootprint(footprints)
		}
	})
}

func (y *years) runMonth(month int) {
	y.runMonthlyJobs(month)
	for range daysPerMonth {
		if y.failed() {
			return
		}
		y.restartAtNight()
		y.runDailyJobs()
		y.disconnect()
		for range 4 {
			y.skip(day / 4)
		}
		y.today++

		// A transaction coordinator has no setting for its checks, and notices skipped time at a request.
		y.listTransactions()
	}
}

// restartAtNight restarts nodes 1 and 2 in turn, or cuts their power. Once a week both are down, so
// that no partition has a leader for some hours.
func (y *years) restartAtNight() {
	down := []nodeID{nodeID(1 + y.today%2)}
	if y.today%7 == 6 {
		down = []nodeID{1, 2}
	}

	for _, id := range down {
		if y.d.chance(30) {
			y.powerOff(id, y.d.Rand)
		} else {
			y.stop(id)
		}
	}
	y.skip(0)
	if len(down) > 1 {
		y.skip(y.d.between(time.Hour, 6*time.Hour))
	}
	y.startAll(down...)
}

// startAll starts nodes, and waits until they are open.
func (y *years) startAll(ids ...nodeID) {
	for _, id := range ids {
		y.start(id, finiteExpiry)
	}
	y.eventually("the nodes have started", func() bool {
		return !slices.ContainsFunc(ids, func(id nodeID) bool { return y.machines[id].process.Load().broker.Load() == nil })
	})
}

// skip moves all clocks forward, and lets the periodic checks run.
func (y *years) skip(d time.Duration) {
	synctest.Wait()
	for _, m := range y.machines {
		m.clock.skipped.Add(int64(d))
	}
	pause(checkInterval + 100*time.Millisecond)
}

// age returns the time since the cluster began, with what the clocks have skipped.
func (y *years) age() time.Duration {
	return y.now() + time.Duration(y.machines[veteran].clock.skipped.Load())
}

func (y *years) failed() (failed bool) {
	y.record(func(h *history) { failed = len(h.failures)+len(h.broken) > 0 })
	return failed
}

// ask repeats a request on each node in turn until code returns 0 for a response, and returns that
// node. The history does not get these requests, because it would grow with the calendar.
func ask[R kmsg.Response](y *years, req kmsg.Request, code func(R) int16) nodeID {
	return askOneOf(y, nodes, req, code)
}

// askAll is ask for a request that must succeed on every node.
func askAll[R kmsg.Response](y *years, req kmsg.Request, code func(R) int16) {
	for _, id := range nodes {
		askOneOf(y, []nodeID{id}, req, code)
	}
}

func askOneOf[R kmsg.Response](y *years, ids []nodeID, req kmsg.Request, code func(R) int16) (served nodeID) {
	// After one timeout, the rest of the day must not wait for many more.
	if y.timedOut {
		return 0
	}

	results := map[nodeID]error{}
	serves := func(id nodeID) bool {
		resp, _ := y.roundtrip(id, req)
		if resp == nil {
			return false
		}
		served, results[id] = id, kerr.ErrorForCode(code(resp.(R)))
		return results[id] == nil
	}

	what := fmt.Sprintf("%s succeeds on day %d", kmsg.NameForKey(req.Key()), y.today)
	if !y.eventually(what, func() bool { return slices.ContainsFunc(ids, serves) }) {
		y.timedOut = true
		y.fail("the last responses were %v", results)
	}
	return served
}

// orIgnored returns 0 for the error that a request gets if an attempt without a response has worked.
func orIgnored(code int16, repeated *kerr.Error) int16 {
	if code == repeated.Code {
		return 0
	}
	return code
}
