package sharequeue

import (
	"iter"
	"maps"
	"slices"
	"sort"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/share"
	"github.com/oncemq/oncemq/internal/replication/sharestate"
)

// A scan is a read that reports the keys of its records. From the group's Next on, it gives new keys a
// cursor and passes over the records of the others. Below Next it is a rescan, which finds the records that
// were passed over. A scan may arrive late, so it is judged only by the offsets that it covers.

const (
	// The range of the offsets in a scan that passes over many records. Other fetches wait for its end.
	scanMin = 64
	scanMax = 4096
	// decodePause is how long a queue starts no scan after a batch could not be decoded.
	decodePause = time.Second
)

// scans tracks the scans of an ordered group.
type scans struct {
	// count numbers the scans.
	count uint64
	// forwardLength is the least number of offsets that the next scan from Next should have.
	forwardLength int64
	// undecodable has the offsets at which a scan has failed, until one succeeds there.
	undecodable share.Range
	notBefore   time.Time
}

// nextRescan returns the offsets to read for the seeking key whose turn it is, or none.
func (q *queue) nextRescan() share.Range {
	readable := q.readable()
	for _, k := range q.cursors.seeking {
		head, _ := q.group.Record(k.head)
		first := max(k.known, readable.First)
		if r := (share.Range{First: first, Next: min(first+scanMax, head.Last+1, readable.Next)}); r.Len() > 0 {
			return r
		}
	}
	return share.Range{}
}

// scanned is a record that a scan has reported, in one of its ranges.
type scanned struct {
	offset batch.Offset
	key    share.KeyHash
	read   share.Range
}

// scannedIn yields the records that a scan has among some offsets.
func scannedIn(a *Acquisition, offsets share.Range) iter.Seq[scanned] {
	return func(yield func(scanned) bool) {
		reads, keys := a.Read, a.Keys
		for _, records := range a.Records {
			for reads[0].Next <= records.First {
				reads = reads[1:]
			}

			wanted := records.Within(offsets)
			for offset := wanted.First; offset < wanted.Next; offset++ {
				if !yield(scanned{offset: offset, key: keys[offset-records.First], read: reads[0]}) {
					return
				}
			}
			keys = keys[records.Len():]
		}
	}
}

// readAt returns the range of a read that has an offset, or none.
func readAt(read share.Ranges, offset batch.Offset) share.Range {
	at := sort.Search(len(read), func(i int) bool { return read[i].Next > offset })
	if at == len(read) || read[at].First > offset {
		return share.Range{}
	}
	return read[at]
}

// noteUndecodable pauses the scans if one has failed, which would otherwise be repeated at once.
func (q *queue) noteUndecodable(now time.Time, a *Acquisition) {
	c := q.cursors
	if readAt(a.Read, max(c.undecodable.First, q.leader.log.Start)).Len() > 0 {
		c.undecodable = share.Range{}
	}
	if a.Undecodable.Len() == 0 {
		return
	}

	if c.undecodable.First != a.Undecodable.First || c.undecodable.Len() == 0 {
		q.leader.logger.Error("an ordered share group has stopped at a batch that cannot be decoded",
			"share_group", q.name, "offset", int64(a.Undecodable.First))
	}
	c.undecodable = a.Undecodable
	c.notBefore = now.Add(decodePause)
}

// learnKeys takes what a scan has found. The rescan comes first, because the records that are passed over
// afterward extend the keys' cursors beyond what it has seen.
func (q *queue) learnKeys(a *Acquisition) {
	q.cursors.count++
	if a.Read[0].First < q.group.Next {
		q.rescan(a)
	}
	q.scanForward(a)
}

// rescan continues the keys whose known records a scan follows without a gap.
func (q *queue) rescan(a *Acquisition) {
	c := q.cursors
	passed := q.readable().Within(share.Range{Next: q.group.Next})

	for r := range scannedIn(a, passed) {
		k := c.keys[r.key]
		if k == nil || r.offset < k.known || max(k.known, passed.First) < r.read.First || k.fullIn == c.count {
			continue
		}

		switch head, _ := q.group.Record(k.head); {
		case r.offset > head.Last: // it is aborted, and the scan that passed it was read_committed
		case head.Status == sharestate.Seeking:
			k.known = r.offset + 1
			q.moveHead(k, head.Cursor, r.offset)
		default:
			c.remember(k, head, r.offset)
		}
	}

	// The other keys have no record in the rest of the range that has their known offsets. A long rescan is
	// worth telling all of them, or each would read the same offsets once its own head has finished.
	q.endSearches()
	keys := slices.Values(c.seeking)
	if slices.ContainsFunc(a.Read, func(r share.Range) bool { return r.Within(passed).Len() >= scanMax/4 }) {
		keys = maps.Values(c.keys)
	}
	for k := range keys {
		if k.fullIn != c.count {
			k.known = max(k.known, min(readAt(a.Read, max(k.known, passed.First)).Next, passed.Next))
		}
	}
	q.endSearches()
}

// scanForward moves Next to the end of a scan, or to the first new key that has no room.
func (q *queue) scanForward(a *Acquisition) {
	c, g := q.cursors, q.group
	offsets := readAt(a.Read, g.Next).Within(q.unread())
	if offsets.Len() == 0 || offsets.First != g.Next || !q.settings.Ordered {
		return
	}

	room := q.room()
	var heads int64
	for r := range scannedIn(a, offsets) {
		k := c.keys[r.key]
		if k == nil && heads >= room {
			offsets.Next = r.offset
			break
		}

		q.countCompacted(share.Range{First: g.Next, Next: r.offset})
		q.pass(r.offset + 1)
		if k == nil {
			q.addHead(r)
			heads++
		} else {
			q.addWaiting(k, r.offset)
		}
	}
	q.countCompacted(share.Range{First: g.Next, Next: offsets.Next})
	q.pass(offsets.Next)

	// A fetch asks for as many offsets as it wants records, which is too few behind a key's backlog.
	c.forwardLength = 0
	if 2*heads < offsets.Len() {
		c.forwardLength = min(max(2*offsets.Len(), scanMin), scanMax)
	}
}

// addHead lists a record whose key has no cursor, or that has no key.
func (q *queue) addHead(r scanned) {
	if r.key != share.NoKey {
		q.cursors.keys[r.key] = &key{head: r.offset, known: r.offset + 1}
	}

	q.change(only(r.offset), sharestate.Record{Cursor: sharestate.Cursor{Key: r.key}})
	q.makeAvailable(only(r.offset), 0)
}

// addWaiting passes over a record of a key that has a cursor.
func (q *queue) addWaiting(k *key, offset batch.Offset) {
	head, _ := q.group.Record(k.head)
	if allKnown := k.known > head.Last; allKnown {
		q.cursors.remember(k, head, offset)
	}

	head.Last = offset
	head.Waiting++
	q.change(only(k.head), head)
}
