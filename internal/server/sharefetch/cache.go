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

	// The memory of a cachedBatch without its slices, and of an indexEntry.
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
type batchCache struct {
	limit int64

	mu    sync.Mutex
	views map[logView][]*cachedBatch // ascending by offset
	// queue has all batches, oldest first, which is the order in which they leave.
	queue []*cachedBatch
	bytes int64
	// expiring means that a timer will call expire.
	expiring bool
	now      func() time.Time
}

// cachedBatch never changes, so a fetch can go on using one that has left the cache.
type cachedBatch struct {
	decoded
	view    logView
	bytes   int64
	expires time.Time
}

func (c *batchCache) init(limit int64, now func() time.Time) {
	c.limit = limit
	c.now = now
	c.views = make(map[logView][]*cachedBatch)
}

// find returns the batch that spans an offset, or nil.
func (c *batchCache) find(view logView, offset batch.Offset) *decoded {
	c.mu.Lock()
	defer c.mu.Unlock()

	batches := c.views[view]
	if at := searchBatches(batches, offset); at < len(batches) && batches[at].header.BaseOffset <= offset {
		return &batches[at].decoded
	}
	return nil
}

// searchBatches returns the position of the first batch that ends above an offset.
func searchBatches(batches []*cachedBatch, offset batch.Offset) int {
	return sort.Search(len(batches), func(i int) bool { return batches[i].header.NextOffset() > offset })
}

// add keeps a copy of a stored batch, unless it is too small, too large or known.
func (c *batchCache) add(view logView, d *decoded) {
	size := int64(cachedBatchBytes + len(d.stored) + indexEntryBytes*cap(d.index))
	if d.header.Codec() != 0 {
		size += int64(len(d.plain))
	}
	if d.header.Count == 1 || len(d.plain) < cachedBytesMin || size > c.limit/2 || c.find(view, d.header.BaseOffset) != nil {
		return
	}

	b := &cachedBatch{decoded: *d, view: view, bytes: size}
	b.stored = bytes.Clone(d.stored)
	b.plain = b.stored[batch.HeaderSize:]
	if d.header.Codec() != 0 {
		b.plain = bytes.Clone(d.plain)
	}
	c.insert(b)
}

func (c *batchCache) insert(b *cachedBatch) {
	c.mu.Lock()
	defer c.mu.Unlock()

	// Another fetch may have added the batch meanwhile.
	batches := c.views[b.view]
	at := searchBatches(batches, b.header.BaseOffset)
	if at < len(batches) && batches[at].header.BaseOffset < b.header.NextOffset() {
		return
	}

	b.expires = c.now().Add(cacheTime)
	c.views[b.view] = slices.Insert(batches, at, b)
	c.queue = append(c.queue, b)
	c.bytes += b.bytes
	for c.bytes > c.limit {
		c.removeOldest()
	}

	if !c.expiring {
		c.expiring = true
		time.AfterFunc(cacheTime, c.expire)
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
	c.bytes -= b.bytes

	batches := c.views[b.view]
	if len(batches) == 1 {
		delete(c.views, b.view)
		return
	}
	at := searchBatches(batches, b.header.BaseOffset)
	c.views[b.view] = slices.Delete(batches, at, at+1)
}
