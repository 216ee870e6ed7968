// Package sections defines what a partition's snapshot holds besides the producer state.
//
// Each feature with state of its own has a field in State and a row in table. A running replica
// (package partition), the replay without a replica (package lossrules) and the verification of a
// backup all go through that table. Packages raftgroup and raftlog only carry the bytes.
//
// # Invariants
//
//  1. The section of a feature that is not in use is omitted, so that releases without the feature
//     can read the snapshot.
//  2. Encode returns nothing that Schema rejects.
package sections

import (
	"github.com/oncemq/oncemq/internal/base/invariant"
	"github.com/oncemq/oncemq/internal/kafka/gaps"
	"github.com/oncemq/oncemq/internal/kafka/lostrange"
	"github.com/oncemq/oncemq/internal/replication/appendtimes"
	"github.com/oncemq/oncemq/internal/replication/keyrules"
	"github.com/oncemq/oncemq/internal/replication/sharestate"
	"github.com/oncemq/oncemq/internal/replication/txnstate"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
)

// State is the content of all sections. A field has its zero value if the section is omitted.
type State struct {
	Compaction   Compaction
	Keys         *keyrules.State
	Transactions txnstate.State
	Gaps         gaps.State
	Shares       sharestate.State
	Lost         lostrange.Range
	AppendTimes  appendtimes.Timeline
}

// TransactionsTag is for the readers of a corrupt log, which must not depend on other sections.
const TransactionsTag snapshot.Tag = 4

// section is a row of table.
type section struct {
	tag snapshot.Tag
	// encode returns the data in new memory, or nothing to omit the section.
	encode func(*State) []byte
	// decode is called only if the snapshot has the section.
	decode func(*State, []byte) error
	// check, if set, runs whenever a snapshot is read. After its error the snapshot counts as
	// corrupt, and a start falls back to an older one.
	check func([]byte) error
}

// table lists the sections. Tags are stored, and never change. Package snapshot uses tag 2 itself.
var table = []section{
	{
		tag:    1, // from cluster version 2
		encode: func(s *State) []byte { return s.Compaction.section() },
		decode: func(s *State, data []byte) (err error) {
			s.Compaction, err = ParseCompaction(data)
			return err
		},
		check: checkCompaction,
	},
	{
		tag:    snapshot.KeyRunsTag, // from cluster version 2
		encode: func(s *State) []byte { return s.Keys.AppendTo(nil) },
		decode: func(s *State, data []byte) (err error) {
			s.Keys, err = keyrules.ParseState(data)
			return err
		},
	},
	{
		tag:    TransactionsTag, // from cluster version 3
		encode: func(s *State) []byte { return s.Transactions.AppendTo(nil) },
		decode: func(s *State, data []byte) (err error) {
			s.Transactions, err = txnstate.Parse(data)
			return err
		},
	},
	{
		tag:    5, // from cluster version 4
		encode: func(s *State) []byte { return s.Gaps.AppendTo(nil) },
		decode: func(s *State, data []byte) (err error) {
			s.Gaps, err = gaps.ParseState(data)
			return err
		},
	},
	{
		tag:    6, // from cluster version 4
		encode: func(s *State) []byte { return s.Shares.AppendTo(nil) },
		decode: func(s *State, data []byte) (err error) {
			s.Shares, err = sharestate.Parse(data)
			return err
		},
	},
	{
		tag:    snapshot.LostRangeTag, // from cluster version 5
		encode: func(s *State) []byte { return s.Lost.AppendTo(nil) },
		decode: func(s *State, data []byte) (err error) {
			s.Lost, err = lostrange.Parse(data)
			return err
		},
	},
	{
		tag:    8, // from cluster version 6
		encode: func(s *State) []byte { return s.AppendTimes.AppendTo(nil) },
		decode: func(s *State, data []byte) (err error) {
			s.AppendTimes, err = appendtimes.Parse(data)
			return err
		},
	},
}

// Schema tells the readers of snapshots which sections this version knows. It must not be modified.
var Schema = newSchema()

func newSchema() snapshot.Schema {
	schema := snapshot.Schema{}
	for _, row := range table {
		schema[row.tag] = row.check
	}
	return schema
}

// Encode returns the sections, which share no memory with s.
func (s State) Encode() snapshot.Sections {
	encoded := snapshot.Sections{}
	for _, row := range table {
		data := row.encode(&s)
		if len(data) == 0 {
			continue
		}

		if row.check != nil {
			err := row.check(data)
			invariant.Check(err == nil, "invalid snapshot section %d: %v", row.tag, err)
		}
		encoded[row.tag] = data
	}
	return encoded
}

// Decode returns the state in the sections of a snapshot that was read with Schema.
func Decode(encoded snapshot.Sections) (State, error) {
	var s State
	for _, row := range table {
		if data, ok := encoded[row.tag]; ok {
			if err := row.decode(&s, data); err != nil {
				return State{}, err
			}
		}
	}
	return s, nil
}
