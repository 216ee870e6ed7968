package fetch

import (
	"context"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/security/acl"
	"github.com/oncemq/oncemq/internal/security/quota"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
)

// fetchWaitMax limits a long poll, because a client can vanish without closing its connection.
const fetchWaitMax = 5 * time.Minute

// Fetch handles Fetch v4-17. It returns records below the high watermark, or with read_committed
// below the last stable offset, for the partitions named in the request or its session
// (sessions.go). As in Kafka, a read_committed response includes aborted records, with a list of
// their transactions by which the client drops them.
//
// A fetch reads the replica's published status and its files, without a turn of its loop. Serving
// records needs no confirmed leader, because those of a deposed one are committed too.
func (h *Handler) Fetch(c *request.Call, req *kmsg.FetchRequest) error {
	f := fetchCall{
		handler:  h,
		call:     c,
		ctx:      c.Ctx,
		access:   c.Access(),
		version:  c.Version(),
		maxBytes: h.Config.FetchBytesMax,
		leaders:  request.LeaderHints{Env: h.Env, Listener: c.Session.Listener},
	}
	f.maxBytes = min(f.maxBytes, int(max(req.MaxBytes, 0)), c.Meter.Burst(quota.FetchedBytes))
	f.rack = h.consumerRack(req.Rack, c.Session.Listener)
	defer f.end()

	if code := f.begin(req); code != errcode.None {
		f.reject(c, code)
		return nil
	}
	c.DecodedMem.Shrink(f.memory() - request.UnmeteredBytes) // req is not used once the wait starts

	// The response is planned from offsets and sizes, and again after each commit until there is
	// enough data. So a waiting request holds no records.
	timeout := time.Duration(req.MaxWaitMillis) * time.Millisecond
	if expiry := c.Session.Expiry; !expiry.IsZero() { // later records are not for this session
		timeout = min(timeout, expiry.Sub(h.Now()))
	}
	f.wait(c, max(timeout, 0), int(req.MinBytes))

	// The ACLs, or the state of a follower, may have changed during the wait.
	if f.reauthorize() {
		f.plan(0)
	}
	if f.rack.local {
		f.finishLocal(c)
	}
	f.addLeaderHints()

	// The records are read only once the response has its memory.
	if err := f.reserveResponse(c); err != nil {
		return err
	}

	f.respond(c)
	f.responded = true
	return nil
}

// fetchCall is one Fetch request.
type fetchCall struct {
	handler       *Handler
	call          *request.Call // nil once response memory is reserved, so that no plan waits for more
	ctx           context.Context
	access        request.Access
	policy        request.Policy // under which the partitions were admitted
	version       int16
	fromBroker    bool // the client claims to be a replicating broker
	readCommitted bool
	rack          consumerRack
	maxBytes      int
	// partitions are those that may have an update, in planning order. Without a session, they are
	// all partitions of the request.
	partitions []*fetchedPartition
	planned    int // bytes of records
	leaders    request.LeaderHints
	session    *fetchSession // nil without a session
	full       bool          // the response lists all partitions, even those without an update
	changes    *changeSet    // nil until partitions are watched
	responded  bool          // the response is complete
}

// fetchedBytes is an upper bound on the memory of one topic or partition of a waiting request.
const fetchedBytes = 256

// memory returns an upper bound on the memory of the waiting request. Session state is charged to
// the session cache instead.
func (f *fetchCall) memory() int64 {
	if f.session != nil {
		return 0
	}

	n := 0
	var topic *fetchedTopic
	for _, p := range f.partitions {
		n += fetchedBytes
		if p.topic != topic {
			topic = p.topic
			n += fetchedBytes + len(topic.name)
		}
	}
	return int64(n)
}

// resolve sets up the partitions of a request without a session.
func (f *fetchCall) resolve(req *kmsg.FetchRequest) {
	total := 0
	for i := range req.Topics {
		total += len(req.Topics[i].Partitions)
	}
	partitions := make([]fetchedPartition, total) // one allocation for all
	f.partitions = make([]*fetchedPartition, 0, total)

	find := f.resolver()
	f.policy = find.Policy()

	for i := range req.Topics {
		requested := &req.Topics[i]
		topic := &fetchedTopic{fetchedName: fetchedName{name: requested.Topic, id: requested.TopicID}}
		for j := range requested.Partitions {
			p := &partitions[len(f.partitions)]
			p.topic = topic
			p.index = requested.Partitions[j].Partition
			p.update(&requested.Partitions[j])
			f.admit(&find, p)
			f.partitions = append(f.partitions, p)
		}
	}
}

// admit resets a partition's plan and resolves its topic.
func (f *fetchCall) admit(find *request.TopicResolver, p *fetchedPartition) {
	p.fetchPlan = fetchPlan{readCommitted: f.readCommitted, markers: f.version >= gapMarkerVersionMin}
	if f.fromBroker {
		// brokers replicate through Raft; consumers send replica ID -1
		p.code = errcode.InvalidRequest
		if !find.Allows(acl.ClusterAction, acl.Cluster) {
			p.code = errcode.TopicAuthorizationFailed // as in Kafka
		}
		return
	}

	p.code = p.topic.resolve(find, f.version)
}

// wait plans the response until minBytes are available, a partition fails, or timeout expires.
func (f *fetchCall) wait(c *request.Call, timeout time.Duration, minBytes int) {
	minBytes = min(minBytes, f.maxBytes)
	if f.plan(minBytes) || timeout == 0 || f.session == nil && len(f.partitions) == 0 {
		return
	}

	// The partitions of a session are watched already.
	if f.session == nil {
		unwatch := f.watch()
		defer unwatch()
	}
	timer := time.NewTimer(min(timeout, fetchWaitMax))
	defer timer.Stop()

	// A request that holds reserved memory returns early when others need it. A shorter response is
	// always valid.
	var contended <-chan struct{}
	if c.DecodedMem.Bytes() > 0 {
		contended = c.DecodedMem.Budget().Contended()
	}

	var recheck <-chan time.Time
	if interval := f.checkInterval(timeout); interval > 0 {
		ticker := time.NewTicker(interval)
		defer ticker.Stop()
		recheck = ticker.C
	}

	// The loop plans before it first sleeps, which finds a commit from before the watches were set.
	for !f.plan(minBytes) {
		select {
		case <-recheck:
			f.reloadFollowers()
		case <-f.changes.wake:
			f.takeChanged()
		case <-timer.C:
			return
		case <-contended:
			return
		case <-c.Stopping:
			return
		case <-c.Aborted:
			return
		}
		f.reauthorize()
	}
}

// watch makes the next plan reload and watch all partitions, so that no commit is missed. end
// cancels the watches.
func (f *fetchCall) watch() (end func()) {
	f.changes = newChangeSet()
	for _, p := range f.partitions {
		p.changes = f.changes
		p.loaded = false
	}

	return func() {
		for _, p := range f.partitions {
			p.unwatch()
		}
	}
}

// takeChanged marks the changed partitions for reloading.
func (f *fetchCall) takeChanged() {
	find := f.resolver()
	for _, p := range f.changes.take() {
		p.loaded = false

		// A partition that was idle in the session becomes part of the request.
		if f.session != nil && !p.queued && !p.forgotten {
			p.queued = true
			f.admit(&find, p)
			f.partitions = append(f.partitions, p)
		}
	}
}

// plan decides how much to read from each partition, in order, and reports whether to respond now.
func (f *fetchCall) plan(minBytes int) bool {
	f.planned = 0
	available := 0
	urgent := false
	var outOfRange, inLastGap []*fetchedPartition

	for _, p := range f.partitions {
		if p.code == errcode.None {
			f.planPartition(p)
		}

		// An error ends the wait, because the partition may have lost its leader. As in Kafka, so
		// does a preferred read replica.
		if p.code != errcode.None || p.preferred != 0 {
			urgent = true
			continue
		}
		if p.outOfRange != nil {
			outOfRange = append(outOfRange, p)
			continue
		}
		if p.inLastGap() && !p.markers {
			inLastGap = append(inLastGap, p)
			continue
		}

		f.planned += p.size
		available += p.available()
		urgent = urgent || p.lagging // as in Kafka
	}

	// These consumers are in the offset gap at the end of the last batch, and get no marker
	// (gap.go). That batch offers them no record, so it gets only the room that is left, and does
	// not count toward minBytes.
	for _, p := range inLastGap {
		f.planPartition(p)
		f.planned += p.size
		urgent = urgent || p.code != errcode.None
	}

	if len(outOfRange) > 0 {
		f.confirmOutOfRange(outOfRange)
		return true
	}
	return urgent || available >= minBytes
}

// planPartition plans the next partition of the response.
func (f *fetchCall) planPartition(p *fetchedPartition) {
	p.planWithin(f.handler, f.rack, f.maxBytes-f.planned, f.planned == 0)

	// An offset inside a batch may lie behind its last record, and the plan must then skip it.
	mayBeInGap := p.inside && !p.searched && p.size > 0
	if mayBeInGap && f.call != nil && p.findGap(f.handler, f.call) {
		p.sized = false
		p.planWithin(f.handler, f.rack, f.maxBytes-f.planned, f.planned == 0)
	}
}

// confirmOutOfRange rechecks offsets that appear out of range. Clients reset their position on that
// error, so it is returned only if it still holds after leadership is confirmed.
func (f *fetchCall) confirmOutOfRange(outOfRange []*fetchedPartition) {
	ctx, cancel := context.WithTimeout(f.ctx, request.ConfirmTimeout)
	defer cancel()
	request.ParallelReads(len(outOfRange), func(i int) { outOfRange[i].confirmOutOfRange(ctx, f.handler) })
}

// addLeaderHints adds the current leader to partitions that are led elsewhere or in a newer epoch.
func (f *fetchCall) addLeaderHints() {
	if !wire.KeyFetch.HasLeader(f.version) {
		return
	}

	for _, p := range f.partitions {
		if p.code != errcode.None {
			p.leader = f.leaders.For(p.topic.found, p.index, p.code)
		}
	}
}

// reserveResponse reserves memory for the planned response, shrinking the plan if memory is short.
// It waits only for the minimum: one batch and the response's fixed parts.
func (f *fetchCall) reserveResponse(c *request.Call) error {
	size := f.responseSize()
	f.call = nil

	// Take what is free without waiting. If that is too little, plan fewer records.
	c.OutMem = f.handler.Budgets.Responses.ReserveUpTo(meteredBytes(size))
	if meteredBytes(size) > c.OutMem.Bytes() {
		lists := f.abortedBytes()
		room := request.BufferWithin(int(c.OutMem.Bytes()) + request.UnmeteredBytes)
		fixedParts := size - f.planned - lists
		f.maxBytes = max(room-fixedParts, 0)

		// The lists of aborted transactions share that room with the records. At worst, every batch
		// is a bare header and adds one element.
		if lists > 0 {
			f.maxBytes = f.maxBytes / (batch.HeaderSize + wire.AbortedTransactionBytes) * batch.HeaderSize
		}

		f.plan(0)
		size = f.responseSize()
	}

	c.OutMem.Shrink(meteredBytes(size))
	if c.OutMem.Bytes() >= meteredBytes(size) {
		c.AllocOut(size)
		return nil
	}

	// Not even the minimum fits. Requests that each kept a part of the budget while they waited for
	// more could deadlock.
	c.OutMem.Release()
	return c.ReserveOut(size, int64(request.BufferSize(size)))
}

// meteredBytes returns the reservation needed for a response of size bytes.
func meteredBytes(size int) int64 {
	return int64(request.BufferSize(size) - request.UnmeteredBytes)
}

// responseSize returns an upper bound on the encoded size of the response.
func (f *fetchCall) responseSize() int {
	const response, topic, partition = 32, 32, 64 // upper bounds on the fixed parts
	size := response + f.planned + f.abortedBytes() + f.leaders.Size()

	var last *fetchedTopic
	for _, p := range f.partitions {
		if !f.full && !p.hasUpdate() {
			continue
		}
		size += partition
		if p.markers && p.size > 0 {
			size += batch.MarkerSize
		}
		if p.topic != last {
			last = p.topic
			size += topic + len(last.name)
		}
	}
	return size
}

// abortedBytes returns an upper bound on the encoded size of the aborted transactions.
func (f *fetchCall) abortedBytes() (size int) {
	if f.readCommitted {
		for _, p := range f.partitions {
			size += p.abortedMax() * wire.AbortedTransactionBytes
		}
	}
	return size
}

// reject responds with a fetch session error.
func (f *fetchCall) reject(c *request.Call, code errcode.Code) {
	e := wire.FetchEncoder{Dst: c.Prefix.BeginResponse(c.Out), Version: f.version}
	e.Begin(int16(code), 0, 0)
	f.handler.Metrics.CountError(wire.KeyFetch, int16(code))
	e.End(nil)
	c.Out = e.EndFrame()
}

// respond encodes the response, with the records or their file ranges.
func (f *fetchCall) respond(c *request.Call) {
	defer c.Meter.StartWork().End()

	included := f.partitions
	if !f.full {
		included = nil
		for _, p := range f.partitions {
			if p.hasUpdate() {
				included = append(included, p)
			}
		}
	}

	// The partitions stay in planning order, so a topic gets an entry for each run of them.
	topics := 0
	for rest := included; len(rest) > 0; rest = rest[sameTopic(rest):] {
		topics++
	}

	e := wire.FetchEncoder{Dst: c.Prefix.BeginResponse(c.Out), Version: f.version}
	e.Begin(int16(errcode.None), f.sessionID(), topics)
	for len(included) > 0 {
		partitions := included[:sameTopic(included)]
		included = included[len(partitions):]

		e.Topic(partitions[0].topic.name, partitions[0].topic.id, len(partitions))
		for _, p := range partitions {
			f.encodePartition(c, &e, p)
		}
		e.EndTopic()
	}
	e.End(f.leaders.Endpoints)
	c.Out = e.EndFrame()
}

// encodePartition adds p to the response. Its records are left for sendfile if possible, and
// otherwise read into the response.
func (f *fetchCall) encodePartition(c *request.Call, e *wire.FetchEncoder, p *fetchedPartition) {
	result, spliced := p.splice(c, e)
	if !spliced {
		e.BeginPartition(p.size)
		e.Dst, result = p.read(f.handler, e.Dst)
		e.EndPartition(result)
	}
	f.handler.Metrics.CountError(wire.KeyFetch, result.Code)

	// A session remembers what the client knows; see hasUpdate.
	p.sentHighWatermark = result.HighWatermark
	p.sentLastStable = result.LastStableOffset
	p.sentLogStart = result.LogStartOffset
}

// sameTopic returns the number of leading partitions that belong to one topic.
func sameTopic(partitions []*fetchedPartition) int {
	n := 1
	for n < len(partitions) && partitions[n].topic == partitions[0].topic {
		n++
	}
	return n
}

// revocationInterval is how often a long poll checks whether the ACLs have changed.
const revocationInterval = 500 * time.Millisecond

func (f *fetchCall) resolver() request.TopicResolver { return f.handler.Resolver(f.ctx, f.access) }

// checkInterval returns how often a wait of at most timeout must look for changes that do not wake
// it, or 0 for never. A wait that began with ACLs off checks them only when it wakes, which is still
// before it returns any record.
func (f *fetchCall) checkInterval(timeout time.Duration) time.Duration {
	switch {
	case timeout > revocationInterval && f.handler.Node.Topics().ACLMode() != acl.Off:
		return revocationInterval
	case f.rack.local:
		return followerCheckInterval
	default:
		return 0
	}
}

// reauthorize admits all partitions again if the ACLs have changed, including the idle ones of a
// session. It reports whether it did, after which the request must be planned again.
func (f *fetchCall) reauthorize() bool {
	find := f.resolver()
	if find.Policy() == f.policy {
		return false
	}

	f.policy = find.Policy()
	if f.session != nil {
		s := f.session.State
		s.queue = f.partitions
		s.enqueueAll(f.policy)
		f.partitions = s.queue
	}

	for _, p := range f.partitions {
		f.admit(&find, p)
	}
	return true
}

// enqueueAll queues every partition of the session, to be admitted under a new policy.
func (s *sessionPartitions) enqueueAll(policy request.Policy) {
	s.policy = policy
	for _, p := range s.partitions {
		s.enqueue(p)
	}
}
