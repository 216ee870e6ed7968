//go:build integration

package nodesim

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/oncemq/oncemq/internal/broker"
	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/logtest"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// nodeID is a broker id.
type nodeID int32

var nodes = []nodeID{1, 2, 3}

func (id nodeID) String() string       { return fmt.Sprintf("node%d", int32(id)) }
func (id nodeID) peerAddress() string  { return id.String() + ":9192" }
func (id nodeID) kafkaAddress() string { return id.String() + ":9092" }
func (id nodeID) next() nodeID         { return id%nodeID(len(nodes)) + 1 }
func (id nodeID) others() []nodeID     { return []nodeID{id.next(), id.next().next()} }

// commonSettings make the background work frequent enough for a run of a minute or two.
var commonSettings = map[string]string{
	"auto.create.topics.enable":               "false",
	"leader.imbalance.check.interval.seconds": "5",
	"log.cleaner.backoff.ms":                  "1000",
	"log.retention.check.interval.ms":         "500",
	"offsets.retention.check.interval.ms":     "2000",
	"offsets.topic.num.partitions":            "3",
	"disk.reserve.bytes":                      "4096",
	"wal.bytes":                               "262144",
}

// staticSettings are the retention settings with which a node starts.
type staticSettings struct {
	records time.Duration // forever, inherited for the default, or whole milliseconds
	offsets time.Duration // whole minutes
}

func (s staticSettings) byName() map[string]string {
	settings := maps.Clone(commonSettings)
	settings["offsets.retention.minutes"] = strconv.Itoa(int(s.offsets / time.Minute))
	switch {
	case s.records == inherited:
	case s.records == forever:
		settings["log.retention.hours"] = "-1"
	case s.records%time.Hour == 0:
		settings["log.retention.hours"] = strconv.Itoa(int(s.records / time.Hour))
	default:
		settings["log.retention.ms"] = formatRetention(s.records)
	}
	return settings
}

// machine is what outlives a broker process. One goroutine at a time starts and stops it.
type machine struct {
	disk       *memfs.FS
	diskFaults []errfs.Fault
	badInodes  []*errfs.BadInode // from the next start on
	badPage    *errfs.BadPage    // likewise, and for offline commands; may be nil
	clock      clock
	boots      byte
	founders   []string                // the list of the next start; nil: the right one
	configure  func(*node.Config)      // changes the flags of each start; may be nil
	process    atomic.Pointer[process] // nil: down
	filled     atomic.Bool             // another program has taken the disk below its low-water mark
	// freeStepExtra lengthens the steps in which the disk frees a file.
	freeStepExtra atomic.Int64
}

// process is one run of a broker.
type process struct {
	host       *host
	broker     atomic.Pointer[broker.Core] // nil until it is open
	disk       errfs.Faults
	hitsBefore int // disk.Hits when the faults were last set
	poweredOn  atomic.Bool
	// mayExit is set once its disk has returned errors, and exited when it has given up over one.
	mayExit, exited atomic.Bool
	exitReason      error // valid once exited is set
	stop            context.CancelFunc
	done            chan struct{}
	freeStepsBefore int // on its disk, by earlier processes
}

// cluster is three founders and any nodes that join them, the connections of their clients, and
// the history of both.
type cluster struct {
	net      *network
	machines map[nodeID]*machine
	began    time.Time
	random   *lockedRandom
	logs     logtest.Buffer
	running  sync.WaitGroup // processes
	serial   atomic.Int64   // makes written values unique
	settled  atomic.Bool    // see op.final
	// Set before the first start: settings beyond commonSettings, how long clients wait for a
	// response, and whether an operator judges the exits of brokers, which otherwise fail the run.
	overrides      map[string]string
	requestTimeout time.Duration
	operated       bool
	diskBytes      int64 // the size of a new disk in a drill; 0: unlimited
	freeUnit       int64 // node.Config.FreeUnitBytes of the next starts

	mu      sync.Mutex
	tallies map[string]int // what the history does not show
	history history
	idle    map[nodeID][]*rawclient.Client
}

// startCluster starts all nodes. It must be called in a bubble, and close at the end.
func startCluster(seed uint64, settings staticSettings) *cluster {
	c := newCluster(seed)
	for _, id := range nodes {
		c.start(id, settings)
	}
	return c
}

// newCluster is startCluster with all nodes down.
func newCluster(seed uint64) *cluster {
	c := &cluster{
		net: newNetwork(), machines: map[nodeID]*machine{}, began: time.Now(),
		random: &lockedRandom{source: rand.NewChaCha8([32]byte{byte(seed), byte(seed >> 8), byte(seed >> 16)})},
		idle:   map[nodeID][]*rawclient.Client{}, requestTimeout: clientTimeout,
		freeUnit: freeUnitOf(seed), tallies: map[string]int{},
	}
	for _, id := range nodes {
		c.machines[id] = &machine{disk: memfs.New()}
	}
	return c
}

// addMachine adds a machine while clients may be calling hasMajorities.
func (c *cluster) addMachine(id nodeID, disk *memfs.FS) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.machines[id] = &machine{disk: disk}
}

// now is the time of the history.
func (c *cluster) now() time.Duration { return time.Since(c.began) }

// start starts a broker and does not wait for it: it opens only once it reaches a majority.
func (c *cluster) start(id nodeID, settings staticSettings) {
	m := c.machines[id]
	disk := m.disk
	ctx, stop := context.WithCancel(context.Background())
	p := &process{host: &host{net: c.net, id: id}, stop: stop, done: make(chan struct{}), freeStepsBefore: disk.Removals().Steps}
	p.poweredOn.Store(true)
	p.setDiskFaults(m.diskFaults)
	m.process.Store(p)
	c.record(func(h *history) { h.starts = append(h.starts, nodeStart{c.now(), id, settings}) })
	fatal := func(err error) {
		switch {
		case err == nil || errors.Is(err, context.Canceled) || !p.poweredOn.Load():
		case p.mayExit.Load() || c.operated:
			c.exit(p, err)
		default:
			c.fail("%v failed: %v", id, err)
		}
	}
	env := node.Env{
		FS: errfs.Wrap(m.withBadInodes(c.withGauge(m, p)), &p.disk), Clock: &m.clock, Random: c.random, Dial: p.host.dial, Boot: [16]byte{1, m.boots},
		Logger: c.logger(id), Fatal: fatal,
	}
	cfg := broker.CoreConfig{Settings: settings.byName(), Node: node.Config{
		Dir: dataDir, Host: id.String(), Port: 9092, FreeUnitBytes: c.freeUnit,
		PeerAddress: id.peerAddress(), PeerListener: p.host.listen(id.peerAddress()),
	}}
	maps.Copy(cfg.Settings, c.overrides)
	for _, founder := range nodes {
		cfg.Node.Founders = append(cfg.Node.Founders, founder.peerAddress())
	}
	if m.founders != nil {
		cfg.Node.Founders = m.founders
	}
	if !slices.Contains(nodes, id) {
		cfg.Node.Join, cfg.Node.NodeID = cfg.Node.Founders, int32(id)
	}
	if m.configure != nil {
		m.configure(&cfg.Node)
	}
	c.running.Go(func() {
		defer close(p.done)
		defer c.checkRemovals(p, disk)
		b, err := broker.OpenCore(ctx, env, cfg)
		if fatal(err); err != nil {
			return
		}
		p.broker.Store(b)
		fatal(b.Serve(ctx, func() {}, p.host.listen(id.kafkaAddress()), p.host.listenSASL()))
		fatal(b.Close())
	})
}

// stop shuts a broker down as SIGTERM does.
func (c *cluster) stop(id nodeID) {
	if p := c.machines[id].process.Swap(nil); p != nil {
		p.stop()
		<-p.done
	}
}

// powerOff cuts a machine's power: half of what was not synced is lost. The old process winds down
// on a disk and a network that nobody else sees.
func (c *cluster) powerOff(id nodeID, rng *rand.Rand) {
	m := c.machines[id]
	p := m.process.Swap(nil)
	p.poweredOn.Store(false)
	p.host.powerOff()
	m.disk = m.disk.CrashClone(50, rng)
	m.boots++
	p.disk.Set()
	p.stop()
	<-p.done
}

// exit ends a process as far as others can tell: its connections close and its files stay as they
// are. Its goroutines run until restartExited.
func (c *cluster) exit(p *process, reason error) {
	if p.poweredOn.Swap(false) {
		c.note("%v exits: %v", p.host.id, reason)
		p.disk.Set(errfs.Fault{Hang: true})
		p.host.exit()
		p.exitReason = reason
		p.exited.Store(true)
	}
}

// restartExited does the job of a service manager: it starts a broker again if it has exited.
func (c *cluster) restartExited(id nodeID, settings staticSettings) {
	m := c.machines[id]
	if p := m.process.Load(); p != nil && p.exited.Load() {
		m.disk = m.disk.CrashClone(100, nil)
		p.disk.Set()
		p.stop()
		<-p.done
		c.start(id, settings)
	}
}

// setDiskFaults replaces the faults of a machine's disk; none heals it.
func (c *cluster) setDiskFaults(id nodeID, faults ...errfs.Fault) {
	m := c.machines[id]
	m.diskFaults = faults
	if p := m.process.Load(); p != nil && p.poweredOn.Load() {
		p.setDiskFaults(faults)
	}
}

func (p *process) setDiskFaults(faults []errfs.Fault) {
	if slices.ContainsFunc(faults, func(f errfs.Fault) bool { return f.Errno != 0 }) {
		p.mayExit.Store(true)
	}
	p.hitsBefore = p.disk.Hits()
	p.disk.Set(faults...)
}

// stepClock sets how far a machine's wall clock is off.
func (c *cluster) stepClock(id nodeID, skew time.Duration) {
	c.record(func(h *history) { h.steps = append(h.steps, clockStep{c.now(), id, skew}) })
	c.machines[id].clock.skew.Store(int64(skew))
}

// metadataLeader returns the leader of the metadata group as a majority sees it; 0: none. It only
// aims faults; the checker does not use it.
func (c *cluster) metadataLeader() nodeID {
	votes := map[nodeID]int{}
	for _, m := range c.machines {
		if p := m.process.Load(); p != nil && p.broker.Load() != nil {
			leader := nodeID(p.broker.Load().Node.Metadata().Leader())
			if votes[leader]++; votes[leader] > len(nodes)/2 {
				return leader
			}
		}
	}
	return 0
}

// close stops everything and returns the history.
func (c *cluster) close() *history {
	c.net.set(linkFault{}, slices.Concat(linksOf(1), linksOf(2))...)
	c.disconnect()
	for _, m := range c.machines {
		if p := m.process.Swap(nil); p != nil {
			p.disk.Set()
			p.stop()
		}
	}
	c.running.Wait()
	return &c.history
}

// disconnect closes the clients' idle connections.
func (c *cluster) disconnect() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, clients := range c.idle {
		for _, client := range clients {
			client.Close()
		}
	}
	clear(c.idle)
}

func (c *cluster) record(change func(*history)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	change(&c.history)
}

func (c *cluster) tally(what string, n int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.tallies[what] += n
}

// note adds a line for the reader of a failure.
func (c *cluster) note(format string, args ...any) {
	c.record(func(h *history) { h.notes = append(h.notes, note{c.now(), fmt.Sprintf(format, args...)}) })
}

// fail records a failure that needs no checker, such as a fatal error of a broker.
func (c *cluster) fail(format string, args ...any) {
	c.record(func(h *history) { h.failures = append(h.failures, note{c.now(), fmt.Sprintf(format, args...)}) })
}

// eventually retries until try succeeds, and records a failure if it does not within two minutes.
func (c *cluster) eventually(what string, try func() bool) bool {
	for deadline := c.now() + 2*time.Minute; !try(); pause(200 * time.Millisecond) {
		if c.now() > deadline {
			c.fail("timed out waiting until %s", what)
			return false
		}
	}
	return true
}

// logger returns a logger whose lines carry the time of the history.
func (c *cluster) logger(id nodeID) *slog.Logger {
	m := c.machines[id]
	return slog.New(slog.NewTextHandler(&c.logs, &slog.HandlerOptions{
		ReplaceAttr: func(_ []string, a slog.Attr) slog.Attr {
			switch a.Key {
			case slog.TimeKey:
				return slog.String("at", seconds(c.now()))
			case slog.MessageKey:
				c.checkWarning(id, m, a.Value.String())
			}
			return a
		},
	})).With("on", id)
}

// lockedRandom is a seeded io.Reader for any goroutine.
type lockedRandom struct {
	mu     sync.Mutex
	source *rand.ChaCha8
}

func (r *lockedRandom) Read(b []byte) (int, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.source.Read(b)
}
