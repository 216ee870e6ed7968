package request

import (
	"context"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/server/errcode"
)

// finder finds the topics of one request. Before it says that there is none it makes sure, once, that this node is not
// behind the others: clients take that for final.
type TopicResolver struct {
	env  *Env
	Ctx  context.Context
	View *metadata.View
	// refreshed: this node has asked. unsure: it has not learned what is committed, and nothing is known not to exist.
	refreshed, Unconfirmed bool
	// blind: the view may be stale, and the request must not use its topics.
	hideTopics bool
}

func (e *Env) Resolver(Ctx context.Context) TopicResolver {
	return TopicResolver{env: e, Ctx: Ctx, View: e.Node.Topics()}
}

// confirmedFinder is finder for a request that must not act on a topic that has been deleted and
// created again. It confirms the metadata first; if that fails, unsure is set and nothing is found.
func (e *Env) ConfirmedResolver(ctx context.Context) TopicResolver {
	f := e.Resolver(ctx)
	f.refresh()
	f.hideTopics = f.Unconfirmed
	return f
}

// byName finds a topic; nil: there is none, or unsure is set.
func (f *TopicResolver) ByName(name string) *metadata.Topic {
	if f.hideTopics {
		return nil
	}
	topic, ok := f.View.ByName(name)
	if !ok && f.refresh() {
		topic, _ = f.View.ByName(name)
	}
	return topic
}

// byID is byName for an id.
func (f *TopicResolver) ByID(id [16]byte) *metadata.Topic {
	if f.hideTopics {
		return nil
	}
	topic, ok := f.View.ByID(id)
	if !ok && f.refresh() {
		topic, _ = f.View.ByID(id)
	}
	return topic
}

// refresh brings the view up to date, and says whether it may show more now. It does so once.
func (f *TopicResolver) refresh() bool {
	if f.refreshed {
		return false
	}
	f.refreshed = true
	f.Unconfirmed = f.env.Node.Refresh(f.Ctx) != nil
	f.View = f.env.Node.Topics()
	return true
}

// absent is the code for a topic that was not found: absent, or unsure when it may exist.
func (f *TopicResolver) NotFoundCode(absent, unsure errcode.Code) errcode.Code {
	if f.Unconfirmed {
		return unsure
	}
	return absent
}

// topicIDVersionMin is the first version of Produce, and of Fetch, that names topics by id (KIP-516).
const TopicIDVersionMin int16 = 13
