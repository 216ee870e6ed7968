package adminapi

import "github.com/oncemq/oncemq/internal/kafka/letterlog"

// The operations on what has become of the dead letters of share groups. Any node passes them to the
// leaders of the dead-letter topics. They need cluster version 6.
const (
	// LookUpLetters reflects every retry and mark that was committed before the call. It needs DESCRIBE on
	// the group and READ on the topic.
	LookUpLetters Operation[LettersArguments, LetterStates] = "look_up_dead_letters"
	// CountLetters returns the number of open dead letters for each of up to CountedGroupsMax groups. The
	// number is null if it is unknown. A group is left out without DESCRIBE, or without a dead-letter topic
	// that its leaders keep track of.
	CountLetters Operation[CountLettersArguments, map[string]*int64] = "count_dead_letters"
)

// CountedGroupsMax limits CountLettersArguments.Groups.
const CountedGroupsMax = 200

// LettersArguments are the arguments of LookUpLetters.
type LettersArguments struct {
	// GroupPartition is a partition of the group's dead-letter topic.
	GroupPartition
	// Letters and Holds together have at most letterlog.IDsMax elements.
	Letters []letterlog.ID `json:"letters,omitempty"`
	Holds   []letterlog.ID `json:"holds,omitempty"`
}

// LetterStates is the result of LookUpLetters.
type LetterStates struct {
	// Index is IndexReady if the other fields are valid.
	Index IndexStatus `json:"index"`
	// States is parallel to the Letters of the arguments. Letters is parallel to their Holds, and has the
	// results of letterlog.Ledger.LetterOf.
	States  []letterlog.State `json:"states"`
	Letters []letterlog.ID    `json:"letters"`
}

// IndexStatus says whether a leader knows the state of its dead letters. The numbers are sent between nodes
// and to clients.
type IndexStatus uint8

// The values of IndexStatus.
const (
	// NoIndex means that the caller must read the logs itself.
	NoIndex IndexStatus = iota
	// IndexBuilding means that the leader is still reading them, and that the caller should ask again.
	IndexBuilding
	IndexReady
)

// CountLettersArguments are the arguments of CountLetters.
type CountLettersArguments struct {
	Groups []string `json:"groups"`
}
