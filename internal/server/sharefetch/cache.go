package sharefetch

import (
	"bytes"
	"slices"
	"sort"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/sections"
	"github.com/oncemq/oncemq/internal/server/request"
)

const (
	// cacheBytesMax limits the memory of the cache, of which one batch may take half.
	cacheBytesMax = 32 << 20
	// cachedBytesMin is the uncompressed size from which a batch is cached. A smaller one is read and
	// decoded in a few microseconds.
	cachedBytesMin = 4 << 10
	// cacheTime is how long a batch stays after it was read, however often it is used.
	cacheTime = 10 * time.Second

	// The memory of a cachedBatch without the slices of its content, and of an indexEntry.
	cachedBatchBytes = 512
	indexEntryBytes  = 16
)

// logView names a log as one kind of read sees it during some time.
//
// A replica never changes a committed batch within a term, and a recreated topic has other replicas.
// Deleted records lie below the log start offset, which the reader checks. That leaves compaction. A
// new target or mark starts a new view, so the cache never has withheld records. A batch that was read
// during a pass can keep its superseded records for cacheTime, as if the pass had taken that much longer.
type logView struct {
	replica     request.Partition
	term        batch.Term
	compaction  sections.Compaction
	withholding bool
	// readCommitted means that the view has no batches of open or aborted transactions.
	readCommitted bool
}

// batchCache keeps the batches that fetches have decoded for a part of their records, so that the
// fetches of the other records neither read nor decode them. It is safe for concurrent use.
//
// Of a batch that is too large, or has had to make room, it keeps the header. That tells fetches to send
// the batch whole, which costs far less than decoding it each time.
type batchCache struct {
	limit int64

	mu    sync.Mutex
	views map[logView][]*cachedBatch // ascending by offset
	// queue has all batches, oldest first, which is the order in which they leave.
	queue []*cachedBatch
	// evicted is the number of batches at the beginning of queue that have given up their content.
	evicted int
	bytes   int64
	// expiring means that a timer will call expire.
	expiring bool
	now      func() time.Time
}

type cachedBatch struct {
	view    logView
	header  batch.Header
	expires time.Time
	// content may be nil. What it points to never changes, so a fetch can go on using it after an eviction.
	content      *decoded
	contentBytes int64
}

func (c *batchCache) init(limit int64, now func() time.Time) {
	c.limit = limit
	c.now = now
	c.views = make(map[logView][]*cachedBatch)
}

// find returns the header of the batch that spans an offset, and its content if that is cached too.
// The header of an unknown batch is zero.
func (c *batchCache) find(view logView, offset batch.Offset) (batch.Header, *decoded) {
	c.mu.Lock()
	defer c.mu.Unlock()

	batches := c.views[view]
	if at := searchBatches(batches, offset); at < len(batches) && batches[at].header.BaseOffset <= offset {
		return batches[at].header, batches[at].content
	}
	return batch.Header{}, nil
}

// searchBatches returns the position of the first batch that ends above an offset.
func searchBatches(batches []*cachedBatch, offset batch.Offset) int {
	return sort.Search(len(batches), func(i int) bool { return batches[i].header.NextOffset() > offset })
}

// add keeps a copy of a stored batch, unless it is too small or cached already.
func (c *batchCache) add(view logView, d *decoded) {
	if _, cached := c.find(view, d.header.BaseOffset); cached != nil || d.header.Count == 1 || len(d.plain) < cachedBytesMin {
		return
	}

	size := int64(len(d.stored) + indexEntryBytes*cap(d.index))
	if d.header.Codec() != 0 {
		size += int64(len(d.plain))
	}
	if size > c.limit/2 {
		c.addHeader(view, d.header)
		return
	}

	content := *d
	content.stored = bytes.Clone(d.stored)
	content.plain = content.stored[batch.HeaderSize:]
	if d.header.Codec() != 0 {
		content.plain = bytes.Clone(d.plain)
	}
	c.insert(&cachedBatch{view: view, header: d.header, content: &content, contentBytes: size})
}

// addHeader notes a batch that was decoded, and whose content cannot be kept.
func (c *batchCache) addHeader(view logView, h batch.Header) {
	c.insert(&cachedBatch{view: view, header: h})
}

func (c *batchCache) insert(b *cachedBatch) {
	c.mu.Lock()
	defer c.mu.Unlock()

	batches := c.views[b.view]
	at := searchBatches(batches, b.header.BaseOffset)
	switch {
	case at == len(batches) || batches[at].header.BaseOffset >= b.header.NextOffset():
		c.views[b.view] = slices.Insert(batches, at, b)
	case batches[at].header == b.header && batches[at].content == nil && b.content != nil:
		batches[at] = b // its predecessor stays in the queue
	default: // another fetch has added the batch
		return
	}

	b.expires = c.now().Add(cacheTime)
	c.queue = append(c.queue, b)
	c.bytes += cachedBatchBytes + b.contentBytes
	c.shrink()

	if !c.expiring {
		c.expiring = true
		time.AfterFunc(cacheTime, c.expire)
	}
}

// shrink evicts the oldest contents until the cache is within its limit. Headers may fill a quarter of it.
func (c *batchCache) shrink() {
	for int64(len(c.queue))*cachedBatchBytes > c.limit/4 {
		c.removeOldest()
	}

	for ; c.bytes > c.limit; c.evicted++ {
		b := c.queue[c.evicted]
		c.bytes -= b.contentBytes
		b.content = nil
		b.contentBytes = 0
	}
}

// expire also runs on an idle node, which must not keep deleted records or replicas in memory.
func (c *batchCache) expire() {
	c.mu.Lock()
	defer c.mu.Unlock()

	now := c.now()
	for len(c.queue) > 0 && !c.queue[0].expires.After(now) {
		c.removeOldest()
	}

	c.expiring = len(c.queue) > 0
	if c.expiring {
		time.AfterFunc(c.queue[0].expires.Sub(now), c.expire)
	}
}

func (c *batchCache) removeOldest() {
	b := c.queue[0]
	c.queue[0] = nil
	c.queue = c.queue[1:]
	c.evicted = max(c.evicted-1, 0)
	c.bytes -= cachedBatchBytes + b.contentBytes

	// A successor is younger than b, so the view has one of the two.
	batches := c.views[b.view]
	switch at := searchBatches(batches, b.header.BaseOffset); {
	case batches[at] != b:
	case len(batches) == 1:
		delete(c.views, b.view)
	default:
		c.views[b.view] = slices.Delete(batches, at, at+1)
	}
}
