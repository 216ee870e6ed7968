package sharegroup

import "github.com/oncemq/oncemq/internal/consumergroup/store"

// Assignor is the name of Kafka's assignor for share groups, which descriptions report.
const Assignor = "simple"

// Description is a group in a ShareGroupDescribe response.
type Description struct {
	State   string
	Epoch   Epoch
	Members []DescribedMember // ordered by ID
}

// DescribedMember is a member in a ShareGroupDescribe response. The caller may retain Topics but
// not modify it.
type DescribedMember struct {
	Member               string
	Rack                 string // empty: none
	Epoch                Epoch
	ClientID, ClientHost string
	Topics               []string
	// Assignment is what the member has, or gets with its next heartbeat.
	Assignment []Topic
}

// Describe handles ShareGroupDescribe for one group. The error for a consumer group or an unknown
// one wraps store.ErrGroupNotFound.
func (g *Groups) Describe(name string, topics Topics) (*Description, error) {
	if name == "" {
		return nil, store.ErrInvalidGroupID
	}
	gr, err := g.find(name)
	if err != nil {
		return nil, err
	}

	d := &Description{State: gr.Status().State, Epoch: gr.epoch}
	for _, id := range gr.memberIDs() {
		m := gr.members[id]
		d.Members = append(d.Members, DescribedMember{
			Member: id, Rack: m.rack, Epoch: m.epoch, ClientID: m.clientID, ClientHost: m.clientHost,
			Topics: m.topics, Assignment: assignmentOf(m.topics, topics),
		})
	}
	return d, nil
}

// DescribeItems returns the approximate number of members and topic names in a group's Description,
// in constant time.
func (g *Groups) DescribeItems(name string) int {
	if gr := g.groups[name]; gr != nil {
		return gr.size / nameBytes
	}
	return 0
}
