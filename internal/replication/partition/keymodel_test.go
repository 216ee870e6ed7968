package partition

import (
	"cmp"
	"encoding/binary"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/replication/keydedup"
	"github.com/oncemq/oncemq/internal/replication/keyrules"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/testsize"
)

// Records are written as words, so "a=1 b=2" has the record keys a and b with the values 1 and 2.
// "x/a=1" also has the header id=x.

var keySeeds = flag.Int("keys.seeds", testsize.Pick(1, 20),
	"number of scripts in TestKeyDecisionsMatchModel; a quarter as many power cut scripts")

// keyedSend is a batch that a client has sent, perhaps several times.
type keyedSend struct {
	id        batch.ProducerID
	first     batch.Sequence
	words     []string
	responses []*pending
	unmixed   bool // sent with wire.KeySource.Unmixed
}

func (s *keyedSend) acknowledged() bool {
	return slices.ContainsFunc(s.responses, func(p *pending) bool { return p.ended() && p.ack.Err == nil })
}

// keyModel decides every record of a log again, with a map of the keys themselves.
type keyModel struct {
	t       *testing.T
	sends   map[[2]int64]*keyedSend // by producer ID and first sequence
	state   *keyrules.State         // only for the settings and the key floor
	offsets map[string]batch.Offset
	next    batch.Offset
	clock   int64
	decided map[*keyedSend]batch.Offset
	// The numbers of batches of each outcome.
	outcomes map[string]int
}

func (m *keyModel) keyOf(word string) string {
	header, key, value := splitWord(word)
	by := m.state.Settings().By
	raw := [...]string{keyrules.ByHeader: header, keyrules.ByKey: key, keyrules.ByContent: key + "=" + value}[by]
	if raw == "" {
		return ""
	}
	return by.String() + ":" + raw
}

// decide returns the offsets of the batch's records that must be stored.
func (m *keyModel) decide(id batch.Identity) (stored []batch.Offset, response batch.Offset) {
	s := m.sends[[2]int64{int64(id.ID), int64(id.First)}]
	if _, twice := m.decided[s]; twice {
		m.t.Fatalf("batch %+v is in the log twice", id)
	}
	var originals []batch.Offset
	added := 0
	for i, word := range s.words {
		key, offset := m.keyOf(word), m.next+batch.Offset(i)
		if original, known := m.offsets[key]; known && original >= m.state.Floor() {
			originals = append(originals, original)
			continue
		}
		if stored = append(stored, offset); key != "" {
			m.offsets[key] = offset
			added++
		}
	}
	if response = m.next; stored != nil {
		if m.next += batch.Offset(len(s.words)); added > 0 {
			m.state.AddKeys(m.clock, added, m.next)
		}
	} else {
		response = originals[0]
		for i, original := range originals {
			if original != originals[0]+batch.Offset(i) {
				response = keydedup.NoOffset
			}
		}
	}
	if s.unmixed {
		m.checkUnmixed(s, stored, originals)
	}
	m.decided[s] = response
	m.outcomes[fmt.Sprintf("stored=%v dropped=%v", stored != nil, originals != nil)]++
	return stored, response
}

// checkUnmixed checks that the response to a batch in the log is true for each of its records.
func (m *keyModel) checkUnmixed(s *keyedSend, stored, originals []batch.Offset) {
	if p := s.responses[0]; stored != nil && originals != nil ||
		p.ended() && (errors.Is(p.ack.Err, keydedup.ErrKeysMixed) || p.ack.Err == nil && !slices.EqualFunc(p.ack.Originals, originals, func(o wire.Original, at batch.Offset) bool { return o.Offset == at })) {
		m.t.Errorf("unmixed batch %v has new records at %v and originals at %v, but ack = %+v", s.words, stored, originals, p.ack)
	}
}

func (m *keyModel) visit(e seglog.Entry) {
	switch e.Kind {
	case seglog.KindClock:
		m.clock = max(m.clock, int64(binary.BigEndian.Uint64(e.Data)))
		m.state.Expire(m.clock)
	case seglog.KindKeySettings:
		change, err := keyrules.ParseChange(e.Data)
		must(m.t, err)
		m.state = cmp.Or(m.state, keyrules.NewState())
		m.state.Apply(change)
	case seglog.KindDuplicates:
		frame, err := keyrules.ParseDuplicates(e.Data)
		must(m.t, err)
		if stored, response := m.decide(frame.Identity); stored != nil || response != frame.Response {
			m.t.Fatalf("duplicates frame %+v, want the offsets %v and the response %d", frame, stored, response)
		}
	case seglog.KindBatch:
		h, err := batch.CheckCompacted(e.Data)
		must(m.t, err)
		var got []batch.Offset
		for r, err := range record.All(e.Data[batch.HeaderSize:], h) {
			must(m.t, err)
			got = append(got, r.Offset)
		}
		if want, _ := m.decide(h.Identity()); !slices.Equal(got, want) {
			m.t.Fatalf("batch %+v has the offsets %v, want %v", h.Identity(), got, want)
		}
	}
}

// check replays the log of n and compares every successful response.
func (m *keyModel) check(n *clusterNode) {
	log := n.Log.Segments()
	for i := log.FirstIndex(); i <= log.LastIndex(); i++ {
		e, err := log.Entry(i)
		must(m.t, err)
		m.visit(e)
	}
	for _, s := range m.sends {
		for _, p := range s.responses {
			if want, decided := m.decided[s]; p.ended() && p.ack.Err == nil && (!decided || p.ack.Base != want) {
				m.t.Errorf("producer %d, sequence %d: ack = %+v; in the log: %v, with the response %d", s.id, s.first, p.ack, decided, want)
			}
		}
	}
}

// keyScript has three producers send overlapping keys while settings, leaders and jobs change.
type keyScript struct {
	*cluster
	model     *keyModel
	producers [3][]*keyedSend
}

func (s *keyScript) produce() {
	id := s.Rand.IntN(len(s.producers))
	sends := s.producers[id]
	// As a client does, it retries in order and has at most five batches without a response.
	open := slices.IndexFunc(sends, func(s *keyedSend) bool { return !s.acknowledged() })
	from := max(len(sends)-s.Rand.IntN(8)/6, 0)
	if open >= 0 && (len(sends)-open == 4 || s.Rand.IntN(2) == 0) {
		from = open
	}
	if open < 0 || len(sends)-open < 4 {
		send := &keyedSend{id: batch.ProducerID(id)}
		if len(sends) > 0 {
			send.first = sends[len(sends)-1].first + batch.Sequence(len(sends[len(sends)-1].words))
		}
		for k := len(s.model.sends) + s.Rand.IntN(30); len(send.words) == 0 || s.Rand.IntN(4) > 0; k += 1 + s.Rand.IntN(8)/7*10 {
			send.words = append(send.words, fmt.Sprintf("%s/k%d=%d", strings.Repeat(fmt.Sprint(k/2), min(k%11, 1)), k, s.Rand.IntN(5)/4))
		}
		s.producers[id] = append(sends, send)
		s.model.sends[[2]int64{int64(id), int64(send.first)}] = send
	}
	for _, n := range s.nodes {
		if n.Stopped || !n.p.Status().Ready {
			continue
		}
		submit := []func([]byte, int16) *pending{n.submit, n.submitKeyed, n.submitKeyed}[s.Rand.IntN(3)]
		for _, send := range s.producers[id][from:] {
			send.responses = append(send.responses, submit(recordsOf(send.id, send.first, strings.Join(send.words, " ")), -1))
		}
	}
}

// produceUnmixed sends a batch like those that HTTP requests share, from a new producer.
func (s *keyScript) produceUnmixed(n *clusterNode) {
	k, p := len(s.model.sends), newPending()
	send := &keyedSend{id: batch.ProducerID(1000 + k), unmixed: true, responses: []*pending{p}}
	for _, k := range []int{k + 3, k, k + s.Rand.IntN(30)} {
		send.words = append(send.words, fmt.Sprintf("%d/k%d=0", k/2, k))
	}
	s.model.sends[[2]int64{int64(send.id), 0}] = send
	p.batch = recordsOf(send.id, 0, strings.Join(send.words, " "))
	header, _ := batch.CheckProduce(p.batch)
	must(s.T, n.p.Submit(&Submission{Batch: p.batch, Header: header, Acks: -1, KeySource: &wire.KeySource{Unmixed: true}, Done: p}))
	s.open = append(s.open, p)
}

func (s *keyScript) turn() {
	n := s.nodes[s.Rand.IntN(3)]
	switch k := s.Rand.IntN(100); {
	case n.Stopped:
		n.Start()
	case k < 20 && n.p.Status().Ready:
		s.produceUnmixed(n)
	case k < 68:
		s.produce()
	case k < 80:
		kind := s.Rand.IntN(len(n.keyJobsHeld))
		n.keyJobsHeld[kind] = s.Rand.IntN(2) == 0
	case k < 84:
		n.Frozen = s.Rand.IntN(3) == 0
	case k < 87:
		s.changeKeys(func(k *keyrules.Settings) {
			if k.KeysMax, k.WindowMin = 40+s.Rand.Int64N(100), time.Second; s.Rand.IntN(2) == 0 {
				k.By = keyrules.By(s.Rand.IntN(4))
			}
		}, n, s.nodes[0])
	case k < 90:
		s.Clock.Advance(time.Minute)
		n.p.ScheduleMaintenance(raftgroup.TaskExpireProducers)
	case k < 94:
		n.p.TransferLeadership(s.nodes[s.Rand.IntN(3)].ReplicaID())
	case k < 96:
		for _, p := range s.open {
			p.dead = true
		}
		n.CutPower()
	default:
		n.Isolate(s.Rand.IntN(4) == 0)
	}
	if s.Rand.IntN(2) == 0 {
		s.Advance(100 * time.Millisecond)
	}
}

func TestKeyDecisionsMatchModel(t *testing.T) {
	setSegmentBytes(t, 4000)
	outcomes := map[string]int{}
	for seed := range uint64(*keySeeds) {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			c := newCluster(t, seed, func(c *cluster) {
				c.configure = func(s *Settings) {
					byKey(s)
					s.Keys.Window = 3 * time.Minute
				}
			})
			s := &keyScript{cluster: c, model: &keyModel{
				t: t, sends: map[[2]int64]*keyedSend{}, offsets: map[string]batch.Offset{}, decided: map[*keyedSend]batch.Offset{}, outcomes: outcomes,
			}}
			for range 500 {
				s.turn()
			}
			s.model.sends[[2]int64{999, 0}] = &keyedSend{words: []string{"last=the last"}} // of settle
			c.changeKeys(func(k *keyrules.Settings) { k.KeysMax = 1000 }, c.nodes...)
			c.settle()
			c.wantDiverged()
			s.model.check(c.leader())
		})
	}
	for _, outcome := range []string{"stored=true dropped=false", "stored=true dropped=true", "stored=false dropped=true"} {
		// A single script may hardly reach an outcome, so only an average shows a weak generator.
		if *keySeeds >= 4 && outcomes[outcome] < 5**keySeeds {
			t.Errorf("too few batches with %s: %v", outcome, outcomes)
		}
	}
}

// The disk is cloned after every file operation, as a power cut would leave it. Each clone has all
// acknowledged keys, and has every key exactly once after all are sent again.
func TestPowerCutAfterEveryOperationKeepsKeysExact(t *testing.T) {
	setSegmentBytes(t, 1500)
	const keys, step = 60, 5
	for seed := range uint64(max(*keySeeds/4, 1)) {
		type cut struct {
			fs           *memfs.FS
			acknowledged int
		}
		var mu sync.Mutex
		var cuts []cut
		acknowledged := 0
		fs, rng := newHookFS(), rand.New(rand.NewPCG(seed, 24))
		fs.after = func() {
			mu.Lock()
			defer mu.Unlock()
			cuts = append(cuts, cut{fs.CrashClone([]int{0, 50, 100}[rng.IntN(3)], rng), acknowledged})
		}
		s := openWith(t, fs, 1, byKey)
		for end := step; end <= keys; end += step {
			must(t, s.produce(recordsOf(-1, 0, numbered(max(end-step-2, 0), end))).Err)
			mu.Lock()
			acknowledged = end
			mu.Unlock()
		}
		s.settle()
		s.close()
		mu.Lock()
		all := cuts
		mu.Unlock()
		for i := 0; i < len(all); i += testsize.Pick(7, 1) {
			k := all[i]
			s := openWith(t, k.fs, 2, byKey)
			a := s.produce(recordsOf(-1, 0, numbered(0, keys)))
			got, _, err := consume(s.partition, 0)
			must(t, errors.Join(a.Err, err))
			got = offsetPattern.ReplaceAllString(got, "") + " "
			if int(a.Duplicates) < k.acknowledged || got != numbered(0, keys) || s.partition.Status().KeysHeld != keys {
				t.Fatalf("seed %d, operation %d, %d keys acknowledged: ack = %+v, %d keys held, records %q",
					seed, i, k.acknowledged, a, s.partition.Status().KeysHeld, got)
			}
			overlap := 2 * max(a.Duplicates/step-1, 0) // of the batches that have survived
			if got, want := s.partition.Status().KeyTotals, (keyrules.Counts{Stored: keys, Duplicate: int64(overlap + a.Duplicates)}); got != want {
				t.Fatalf("seed %d, operation %d: totals = %+v, want %+v", seed, i, got, want)
			}
			s.close()
		}
	}
}

var offsetPattern = regexp.MustCompile(`\d+:`)
