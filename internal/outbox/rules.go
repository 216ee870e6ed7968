package outbox

import (
	"fmt"
	"time"

	"github.com/oncemq/oncemq/internal/outbox/store"
)

// AgeMax returns the time after its first attempt from which a row is no longer sent to the topic.
func (t Topic) AgeMax() time.Duration { return t.Window - t.margin() }

// margin grows with the window, which an eviction can shorten between two checks.
func (t Topic) margin() time.Duration { return max(windowMarginMin, t.Window/10) }

// verdict returns the result of a row that must not be sent to the topic, or the outcome Pending.
func (t Topic) verdict(row store.Row) store.Result {
	switch {
	case row.Started && row.Age >= t.AgeMax():
		return store.Result{Outcome: store.Unknown, Detail: fmt.Sprintf(
			"the record may be stored, and the topic has its idempotency keys only for the last %v", t.Window.Truncate(time.Minute))}
	case row.Bytes > t.BytesMax:
		return store.Result{Outcome: store.Rejected, Detail: fmt.Sprintf("the row is larger than the topic's max.message.bytes=%d", t.BytesMax)}
	case row.Bytes > rowBytesMax:
		return store.Result{Outcome: store.Rejected, Detail: fmt.Sprintf("the row is larger than the relay's limit of %d bytes", rowBytesMax)}
	}
	return store.Result{}
}

// holdBack returns the rows without the locked ones, and without the later rows of their record keys,
// which are the held ones. kept reuses the memory of rows.
func holdBack(rows []store.Row, isLocked func(store.Row) bool) (kept []store.Row, held [][]byte) {
	isHeld := make(map[string]bool)
	kept = rows[:0]
	for _, row := range rows {
		switch {
		case row.Key != nil && isHeld[string(row.Key)]:
		case !isLocked(row):
			kept = append(kept, row)
		case row.Key != nil:
			isHeld[string(row.Key)] = true
			held = append(held, row.Key)
		}
	}
	return kept, held
}

// limitKeys returns the rows of each record key until it has keyRowsMax rows or keyBytesMax bytes.
// busy has the keys that reach a limit. kept reuses the memory of rows.
func limitKeys(rows []store.Row) (kept []store.Row, busy [][]byte) {
	type share struct {
		rows  int
		bytes int64
	}
	isFull := func(s share) bool { return s.rows >= keyRowsMax || s.bytes >= keyBytesMax }

	shares := make(map[string]share, len(rows))
	kept = rows[:0]
	for _, row := range rows {
		if row.Key == nil {
			kept = append(kept, row)
			continue
		}

		s := shares[string(row.Key)]
		if isFull(s) {
			continue
		}
		kept = append(kept, row)

		s = share{rows: s.rows + 1, bytes: s.bytes + row.Bytes}
		shares[string(row.Key)] = s
		if isFull(s) {
			busy = append(busy, row.Key)
		}
	}
	return kept, busy
}

// waves divides rows into lists that must be sent one after the other. The first list has the first
// row of each record key, and all rows without one. The second has the second row of each key, and
// so on.
//
// Two rows of a key are never in flight together, because the first could fail and the second
// succeed.
func waves(rows []store.Row) (list [][]store.Row) {
	counts := make(map[string]int, len(rows))
	for _, row := range rows {
		wave := 0
		if row.Key != nil {
			wave = counts[string(row.Key)]
			counts[string(row.Key)]++
		}

		if wave == len(list) {
			list = append(list, nil)
		}
		list[wave] = append(list[wave], row)
	}
	return list
}

// result returns the outcome of a row after a delivery. alone means that no other row was sent with
// it.
func (d Delivery) result(alone bool) store.Result {
	switch {
	case d.Conflict:
		return store.Result{Outcome: store.Conflict, Detail: "the topic has this idempotency key with another record key or value"}
	case d.Err == nil:
		return store.Result{Outcome: store.Sent}
	case d.Invalid && alone:
		return store.Result{Outcome: store.Rejected, Detail: describe(d.Err)}
	}
	return store.Result{}
}
