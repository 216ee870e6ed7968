// Package expiry decides which records, producers and committed offsets are too old, and how far a
// log may be compacted.
//
// A node's clock, its settings and its copy of the metadata may all be wrong, so each decision
// starts with a poll of the other nodes. Data expires only under confirmed metadata, by the clocks
// of a majority and by the settings of every node. A majority can outvote a wrong clock, but it
// cannot tell which of two settings was meant: nodes that were started without a setting would
// outvote the one that was told to keep everything.
//
// For example, three nodes have a retention of 1, 1 and 7 days, and the leader's clock is a year
// ahead. The time that counts is the later of the two other clocks, and the retention is 7 days,
// even while the node with that setting is down.
package expiry
