package sharequeue

import (
	"time"

	"github.com/oncemq/oncemq/internal/base/delay"
	"github.com/oncemq/oncemq/internal/base/sharedlimit"
	"github.com/oncemq/oncemq/internal/kafka/share"
)

// A partition has a limited number of places for the state of groups. If a group finds none free,
// all others report to their coordinators. The state of one without unfinished records is only its
// position, so the coordinator can keep that alone: it parks the group. The partition may then drop
// the state, and the group's next join brings back the same state ID and offset.
//
// One unacknowledged record keeps a group in its place, so one principal could take them all. If no
// group gives way, a principal that holds few places may therefore exceed the limit. So may a group
// that returns, because its workers may only have been down.

const (
	// askPause is how long a place is sought for a group after its join, and how long a group that has
	// kept its place is not asked for it again. That pause doubles up to askPauseMax, because a rejected
	// client keeps fetching, and each round costs a report of every group.
	askPause    = 5 * time.Second
	askPauseMax = 30 * time.Second
	// yieldPause keeps a group that has given way from taking its place back before the next join of
	// the group that wants it. A session can fetch although its group is empty.
	yieldPause = 5 * joinPause
)

// place tracks a queue's claim to a place.
type place struct {
	// principal is that of the latest fetch, or empty.
	principal string
	// wantedUntil is in the future if the group has recently found no place.
	wantedUntil time.Time
	// returning means that the latest join has found a parked position.
	returning bool
	// asked is set from askedAt until the next reply of the coordinator. pause postpones the next
	// question, unless the group was busy with unfinished records and no longer is.
	asked, busy bool
	askedAt     time.Time
	pause       time.Duration
}

// claimPlace reports whether a queue without state may have one now. If not, it asks the other
// groups to give way first.
func (q *queue) claimPlace(now time.Time) bool {
	l := q.leader
	if used, _ := l.places(now); used < l.host.GroupsMax() {
		return true
	}

	q.calls.place.wantedUntil = now.Add(askPause)
	return !l.askToGiveWay(now) && q.exceedOrReject()
}

// exceedOrReject reports whether the queue may exceed the limit, and otherwise rejects its fetches.
func (q *queue) exceedOrReject() bool {
	l := q.leader
	claimant := q.calls.place.principal

	// The groups that have not fetched from this leader count as those of one more principal.
	var holders sharedlimit.Ledger[string]
	for _, other := range l.queues {
		if other.group != nil {
			holders.Add(other.calls.place.principal, 1)
		}
	}

	// Every principal is small again after a change of leader, so there is a second limit. One principal
	// can park any number of groups, so those that return leave half of the extra places to small holders.
	limit, used := int64(l.host.GroupsMax()), holders.Total()
	if used < limit+limit/4 && q.calls.place.returning || used < limit+limit/2 && holders.MayExceed(claimant, limit) {
		return true
	}

	holders.Add("", -holders.Held(""))
	reached := holders.Rejection(sharedlimit.ShareGroups, claimant)
	reached.Total = used
	l.host.LogLimit(q.name, reached)
	q.rejectFetches(share.ErrTooManyGroups)
	return false
}

// places counts the groups that have state, and those that wait for a place.
func (l *Leader) places(now time.Time) (used, wanted int) {
	for _, q := range l.queues {
		if q.group != nil {
			used++
		} else if now.Before(q.calls.place.wantedUntil) {
			wanted++
		}
	}
	return used, wanted
}

// askToGiveWay has the groups with state report, and returns whether a reply may still free a place.
// Groups with unfinished records report too, because an operator may have deleted them.
func (l *Leader) askToGiveWay(now time.Time) (pending bool) {
	for _, q := range l.queues {
		if q.group == nil {
			continue
		}

		p := &q.calls.place
		busy := q.group.UnfinishedCount() > 0
		if !q.calls.inFlight && (!now.Before(p.askedAt.Add(p.pause)) || p.busy && !busy) {
			q.touch(now)
			q.calls.reportDue = true
			p.ask(now, busy)
		}
		pending = pending || p.asked && now.Before(p.askedAt.Add(askPause))
	}
	return pending
}

// ask notes that the group is asked for its place. The pauses start again after a quiet time.
func (p *place) ask(now time.Time, busy bool) {
	if now.After(p.askedAt.Add(2 * askPauseMax)) {
		p.pause = 0
	}

	p.asked = true
	p.busy = busy
	p.askedAt = now
	p.pause = delay.NextBackoff(p.pause, askPause, askPauseMax)
}

// giveWay drops the state of a group that is parked at a position, if another group needs its place.
func (q *queue) giveWay(now time.Time, parked share.Position) {
	l := q.leader
	used, wanted := l.places(now)

	// A member may have arrived during the call, and an old session may have got records.
	unchanged := q.group.Next == parked.Start && q.group.UnfinishedCount() == 0
	if !unchanged || q.needsJoin(now) || used+wanted <= l.host.GroupsMax() {
		q.calls.place.pause = 0
		return
	}
	if !q.replaceState(now, share.Position{}) {
		return
	}

	q.calls.notBefore = now.Add(yieldPause)
	q.calls.place = place{principal: q.calls.place.principal}
	l.logger.Info("empty share group gives way to another; its coordinator keeps its offset",
		"share_group", q.name, "offset", int64(parked.Start))
}
