package consumer

import (
	"slices"
)

// topicList is the topic names of a subscription. Members with the same names share one.
type topicList struct {
	names   []string // sorted and distinct; never modified
	key     string   // names, as encoded in a record
	members int
}

// newTopicList copies names.
func newTopicList(names []string) *topicList {
	names = slices.Clone(slices.Compact(slices.Sorted(slices.Values(names))))
	return &topicList{names: names, key: string(appendNames(nil, names))}
}

func (l *topicList) memory() int { return namesBytes(l.names) + len(l.key) }

// subscribe counts the subscription of p, and makes p share the group's copy of its topic list.
func (gr *group) subscribe(p *profile) {
	list := gr.lists[p.topics.key]
	if list == nil {
		list = &topicList{names: p.topics.names, key: p.topics.key}
		gr.lists[list.key] = list
		gr.account(0, list.memory())
		gr.countTopics(list.names, 1)
	}
	p.topics = list
	list.members++
	if p.regex == "" {
		return
	}
	if gr.regexes[p.regex] == nil {
		gr.regexes[p.regex] = &regex{pattern: p.regex}
	}
	gr.regexes[p.regex].members++
}

// unsubscribe undoes subscribe. It writes the tombstone of a regex that no member has any more.
func (gr *group) unsubscribe(p *profile) {
	p.topics.members--
	if p.topics.members == 0 {
		delete(gr.lists, p.topics.key)
		gr.account(0, -p.topics.memory())
		gr.countTopics(p.topics.names, -1)
	}
	if r := gr.regexes[p.regex]; r != nil {
		r.members--
		if r.members == 0 {
			delete(gr.regexes, r.pattern)
			gr.setMatches(r, nil)
			gr.write(regexKey(r.pattern), nil, &r.size)
		}
	}
}

func (gr *group) countTopics(names []string, by int) {
	for _, name := range names {
		add(gr.topics, name, by)
	}
}

// matches returns the topics that the member's regex matches, as far as it is resolved.
func (m *member) matches() []string {
	if r := m.group.regexes[m.regex]; r != nil {
		return r.matches
	}
	return nil
}

// subscribes reports whether the member subscribes to the topic of p.
func (m *member) subscribes(p partition) bool {
	name := p.topic.Value().Name
	_, ok := slices.BinarySearch(m.topics.names, name)
	if !ok {
		_, ok = slices.BinarySearch(m.matches(), name)
	}
	return ok
}
