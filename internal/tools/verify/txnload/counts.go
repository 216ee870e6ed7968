package txnload

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/tools/verify/txnhistory"
	"github.com/oncemq/oncemq/internal/tools/verify/workload"
)

// Counts says what the transactions of a run have exercised.
type Counts struct {
	NewProtocol  bool `json:"new_protocol"`  // true if the cluster has transaction.version 2
	CommittedNew int  `json:"committed_new"` // commits that raised the producer's epoch
	CommittedOld int  `json:"committed_old"` // commits of producers that keep their epoch
	Aborted      int  `json:"aborted"`       // transactions that must not be visible
	Unknown      int  `json:"unknown"`       // commits without a definite response
	Failed       int  `json:"failed"`        // aborted or unknown ones that got an unplanned error
	WithOffsets  int  `json:"with_offsets"`  // committed transactions with a group's offset
	Consumed     int  `json:"consumed"`      // records that committed transactions have read
	Restarted    int  `json:"restarted"`     // transactions whose producer was restarted
	Fenced       int  `json:"fenced"`        // transactions that went on after a new instance began
	Abandoned    int  `json:"abandoned"`     // transactions that were left to their timeout
	Delayed      int  `json:"delayed"`       // requests that were delivered in a later transaction
	// DelayedOldEnds is the number of delayed requests that were an EndTxn of the old protocol.
	DelayedOldEnds int `json:"delayed_old_ends"`
	Resent         int `json:"-"` // retries of batches that were acknowledged in the end
}

// add counts a transaction that has ended with err.
func (c *Counts) add(a *attempt, old bool, err error) {
	switch {
	case a.outcome == txnhistory.Aborted:
		c.Aborted++
	case a.outcome == txnhistory.Unknown:
		c.Unknown++
	case old:
		c.CommittedOld++
	default:
		c.CommittedNew++
	}
	if a.outcome == txnhistory.Committed && a.consume {
		c.WithOffsets++
		c.Consumed += a.consumed
	}
	switch {
	case err != nil:
		c.Failed++
	case a.fate == crash, a.fate == crashInCommit:
		c.Restarted++
	case a.fate == fence:
		c.Fenced++
	case a.fate == abandon:
		c.Abandoned++
	}
}

func (c *Counts) addDelayed(key kmsg.Key, old bool) {
	c.Delayed++
	if key == kmsg.EndTxn && old {
		c.DelayedOldEnds++
	}
}

// require makes a run inconclusive unless these counts have every case.
func (c Counts) require(r *workload.Runner) {
	r.Require(c.CommittedOld > 0, "no transaction of the old protocol was committed")
	r.Require(c.CommittedNew > 0 || !c.NewProtocol, "no transaction of the new protocol was committed")
	r.Require(c.Aborted > 0, "no transaction was aborted")
	r.Require(c.WithOffsets > 0, "no transaction committed an offset")
	r.Require(c.Fenced > 0, "no producer was fenced")
	r.Require(c.DelayedOldEnds > 0 || !r.Chaos, "no delayed EndTxn of the old protocol was delivered")
}
