package fetch

import (
	"context"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
)

// fetchWaitMax bounds a long poll, whatever the client asks for: it is not noticed meanwhile that a client is gone.
const fetchWaitMax = 5 * time.Minute

// fetch answers Fetch, version 4 to 17, from the partitions' logs up to their high watermarks. Which partitions are meant
// stands in the request, or is known from the client's session (fetchsession.go).
//
// It plans first, from offsets and sizes alone, what to return; waits, planning anew after each commit, until that is
// enough; plans less when answers that nobody reads hold too much memory; and then reads it into the response, but for
// what the kernel can send from the files (sendfile.go).
func (h *Handler) Fetch(c *request.Call, req *kmsg.FetchRequest) error {
	f := fetchCall{handler: h, ctx: c.Ctx, version: c.Version(), maxBytes: h.Config.FetchBytesMax, leaders: request.LeaderHints{Env: h.Env}}
	f.maxBytes = min(f.maxBytes, int(max(req.MaxBytes, 0)))
	if code := f.begin(req); code != errcode.None {
		f.reject(c, code)
		return nil
	}
	c.DecodedMem.Shrink(f.memory() - request.UnmeteredBytes) // nothing of req is used from the wait on
	f.wait(c, time.Duration(max(req.MaxWaitMillis, 0))*time.Millisecond, int(req.MinBytes))
	f.addLeaderHints()
	err := f.reserveResponse(c)
	if err == nil {
		f.respond(c)
	}
	f.end(err)
	return err
}

// fetchCall is one Fetch request.
type fetchCall struct {
	handler  *Handler
	ctx      context.Context
	version  int16
	follower bool // the client says that it is one
	maxBytes int
	// partitions are those that may have something to tell, in the order in which they are planned: without a session, all of
	// the request.
	partitions []*fetchedPartition
	planned    int // bytes of records
	leaders    request.LeaderHints
	session    *fetchSession // nil: none
	full       bool          // the response has all partitions, whether there is news of them or not
	changes    *changeSet    // where partitions that change are found; nil: none is watched yet
}

// fetchedBytes is at least what a topic or partition of a request takes while the request waits.
const fetchedBytes = 256

// memory is at least what the request takes while it waits. What belongs to a session is counted there.
func (f *fetchCall) memory() int64 {
	if f.session != nil {
		return 0
	}
	n, topic := 0, (*fetchedTopic)(nil)
	for _, p := range f.partitions {
		if n += fetchedBytes; p.topic != topic {
			topic = p.topic
			n += fetchedBytes + len(topic.name)
		}
	}
	return int64(n)
}

// resolve takes the partitions of a request without a session.
func (f *fetchCall) resolve(req *kmsg.FetchRequest) {
	total := 0
	for i := range req.Topics {
		total += len(req.Topics[i].Partitions)
	}
	partitions, find := make([]fetchedPartition, total), f.handler.Resolver(f.ctx)
	f.partitions = make([]*fetchedPartition, 0, total)
	for i := range req.Topics {
		requested := &req.Topics[i]
		topic := &fetchedTopic{fetchedName: fetchedName{requested.Topic, requested.TopicID}}
		for j := range requested.Partitions {
			p := &partitions[len(f.partitions)]
			p.topic, p.index = topic, requested.Partitions[j].Partition
			p.update(&requested.Partitions[j])
			f.admit(&find, p)
			f.partitions = append(f.partitions, p)
		}
	}
}

// admit begins to plan for a partition.
func (f *fetchCall) admit(find *request.TopicResolver, p *fetchedPartition) {
	p.fetchPlan = fetchPlan{}
	if f.follower {
		p.code = errcode.InvalidRequest // brokers replicate by other means, and consumers are -1
		return
	}
	p.code = p.topic.resolve(find, f.version)
}

// wait returns when there is enough to answer with: minBytes, an error, or nothing to wait for any longer. A request that
// holds much memory while others need it does not wait: nothing is wrong with an answer that has less.
func (f *fetchCall) wait(c *request.Call, timeout time.Duration, minBytes int) {
	minBytes = min(minBytes, f.maxBytes)
	if f.plan(minBytes) || timeout == 0 || f.session == nil && len(f.partitions) == 0 {
		return
	}
	if f.session == nil {
		defer f.watch()()
	}
	timer := time.NewTimer(min(timeout, fetchWaitMax))
	defer timer.Stop()
	var contended <-chan struct{}
	if c.DecodedMem.Bytes() > 0 {
		contended = c.DecodedMem.Budget().Contended()
	}
	for !f.plan(minBytes) {
		select {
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
	}
}

// watch has all partitions looked at once more, and watched from then on until end: what is committed before that is seen by
// the next plan.
func (f *fetchCall) watch() (end func()) {
	f.changes = newChangeSet()
	for _, p := range f.partitions {
		p.changes, p.loaded = f.changes, false
	}
	return func() {
		for _, p := range f.partitions {
			p.unwatch()
		}
	}
}

// takeChanged has the partitions that have changed looked at once more.
func (f *fetchCall) takeChanged() {
	find := f.handler.Resolver(f.ctx)
	for _, p := range f.changes.take() {
		if p.loaded = false; f.session != nil && !p.queued && !p.forgotten {
			p.queued = true
			f.admit(&find, p)
			f.partitions = append(f.partitions, p)
		}
	}
}

// plan decides what to read of each partition, in order, and tells whether that is enough. A partition that cannot be read
// is answered at once: it may have lost its leader while the client waits for data.
func (f *fetchCall) plan(minBytes int) bool {
	f.planned = 0
	failed, outOfRange := false, []*fetchedPartition(nil)
	for _, p := range f.partitions {
		if p.code == errcode.None {
			p.planWithin(f.handler, f.maxBytes-f.planned, f.planned == 0)
		}
		if p.code != errcode.None {
			failed = true
			continue
		}
		if p.outOfRange != nil {
			outOfRange = append(outOfRange, p)
			continue
		}
		f.planned += p.size
	}
	if len(outOfRange) > 0 {
		f.confirmOutOfRange(outOfRange)
		return true
	}
	return failed || f.planned >= minBytes
}

// settle finds the codes of offsets that seem not to exist. Clients that hear so move to another offset, and so only a
// leader may say it that has confirmed since that it leads, and finds the same again.
func (f *fetchCall) confirmOutOfRange(outOfRange []*fetchedPartition) {
	ctx, cancel := context.WithTimeout(f.ctx, request.ConfirmTimeout)
	defer cancel()
	request.Parallel(len(outOfRange), func(i int) { outOfRange[i].confirmOutOfRange(ctx, f.handler) })
}

// locate finds the leaders of the partitions that are led elsewhere, and in newer epochs.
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

// makeRoom makes room for what is planned. When answers hold much memory already it plans less; only for what must be
// returned in any case, a batch of its own or the parts around the records, it waits.
func (f *fetchCall) reserveResponse(c *request.Call) error {
	size := f.responseSize()
	c.OutMem = f.handler.Budgets.Responses.ReserveUpTo(meteredBytes(size))
	if meteredBytes(size) > c.OutMem.Bytes() {
		f.maxBytes = max(request.BufferWithin(int(c.OutMem.Bytes())+request.UnmeteredBytes)-(size-f.planned), 0)
		f.plan(0)
		size = f.responseSize()
	}
	if c.OutMem.Shrink(meteredBytes(size)); c.OutMem.Bytes() >= meteredBytes(size) {
		c.AllocOut(size)
		return nil
	}
	c.OutMem.Release()
	return c.ReserveOut(size, int64(request.BufferSize(size)))
}

// unowned is what a response of size bytes needs beyond what each connection has.
func meteredBytes(size int) int64 {
	return int64(request.BufferSize(size) - request.UnmeteredBytes)
}

// responseSize is at least what the response will have.
func (f *fetchCall) responseSize() int {
	const response, topic, partition = 32, 32, 64 // more than the fixed parts of each
	size, last := response+f.planned+f.leaders.Size(), (*fetchedTopic)(nil)
	for _, p := range f.partitions {
		if !f.full && !p.hasUpdate() {
			continue
		}
		if size += partition; p.topic != last {
			last = p.topic
			size += topic + len(last.name)
		}
	}
	return size
}

// refuse answers a request that goes on with a session that it may not go on with.
func (f *fetchCall) reject(c *request.Call, code errcode.Code) {
	e := wire.FetchEncoder{Dst: c.Prefix.BeginResponse(c.Out), Version: f.version}
	e.Begin(int16(code), 0, 0)
	f.handler.Metrics.CountError(wire.KeyFetch, int16(code))
	e.End(nil)
	c.Out = e.EndFrame()
}

// respond encodes the response, with the records or their places.
func (f *fetchCall) respond(c *request.Call) {
	included := f.partitions
	if !f.full {
		included = nil
		for _, p := range f.partitions {
			if p.hasUpdate() {
				included = append(included, p)
			}
		}
	}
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
			result, spliced := p.splice(c, &e)
			if !spliced {
				e.BeginPartition(p.size)
				e.Dst, result = p.read(f.handler, e.Dst)
				e.EndPartition(result)
			}
			f.handler.Metrics.CountError(wire.KeyFetch, result.Code)
			p.sentHighWatermark, p.sentLogStart = result.HighWatermark, result.LogStartOffset
		}
		e.EndTopic()
	}
	e.End(f.leaders.Endpoints)
	c.Out = e.EndFrame()
}

// sameTopic is how many partitions at the beginning are of one topic.
func sameTopic(partitions []*fetchedPartition) int {
	n := 1
	for n < len(partitions) && partitions[n].topic == partitions[0].topic {
		n++
	}
	return n
}
