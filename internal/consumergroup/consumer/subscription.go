package consumer

import (
	"errors"
	"fmt"
	"regexp"
	"regexp/syntax"
	"slices"
	"strings"
	"unicode"

	"github.com/oncemq/oncemq/internal/consumergroup/store"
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

const (
	// regexBytesMax limits the text of a regex, and regexCostMax its compiled form (regexCost).
	regexBytesMax = 8 << 10
	regexCostMax  = 10_000
	// regexUnicodeMax limits unicodeParts. Without regard to case, one range of Unicode characters
	// takes milliseconds to parse, yet compiles to one instruction.
	regexUnicodeMax = 16
	// regexStepCost is the cost of the regex times the topics that one Task.Step matches.
	regexStepCost = 50_000
	// regexPauseMax limits the pause between two resolutions of a regex, which is 1 ms per topic in
	// the cluster.
	regexPauseMax store.Millis = 10_000
	// regexRefresh is the time after which a regex is resolved even if the topics are the same, since
	// the rights that came with the last request may have been older than they.
	regexRefresh store.Millis = 10 * 60_000
)

// regex is a regular expression that members of a group subscribe with.
type regex struct {
	pattern string
	members int
	matches []string // sorted; never modified
	size    int      // of its record; 0 until it is resolved for the first time

	topicsVersion int64 // of the topics in the last task
	resolveAfter  store.Time
	resolving     bool
}

// checkRegex returns the cost of an RE2 pattern, or an error that wraps ErrInvalidRegex.
func checkRegex(pattern string) (cost int, err error) {
	if len(pattern) > regexBytesMax {
		return 0, fmt.Errorf("%w: longer than %d bytes", ErrInvalidRegex, regexBytesMax)
	}
	if unicodeParts(pattern) > regexUnicodeMax {
		return 0, fmt.Errorf("%w %.100q: more than %d Unicode characters or classes; topic names are ASCII", ErrInvalidRegex, pattern, regexUnicodeMax)
	}
	tree, err := syntax.Parse(pattern, syntax.Perl)
	if invalid, ok := errors.AsType[*syntax.Error](err); ok {
		return 0, fmt.Errorf("%w %.100q: %s: %.100q", ErrInvalidRegex, pattern, invalid.Code, invalid.Expr)
	} else if err != nil {
		return 0, fmt.Errorf("%w %.100q: %w", ErrInvalidRegex, pattern, err)
	}
	if cost = regexCost(tree); cost > regexCostMax {
		return 0, fmt.Errorf("%w %.100q: too complex; use fewer or smaller counted repetitions", ErrInvalidRegex, pattern)
	}
	return cost, nil
}

// unicodeParts returns an upper bound on the Unicode classes and the characters beyond \777 in a
// pattern, without parsing it.
func unicodeParts(pattern string) int {
	n := strings.Count(pattern, `\x{`) + strings.Count(pattern, `\p`) + strings.Count(pattern, `\P`)
	for _, r := range pattern {
		if r > unicode.MaxASCII {
			n++
		}
	}
	return n
}

// regexCost returns the approximate number of instructions that a regex compiles to, up to just
// above regexCostMax. Matching a name takes at most that many steps per character.
func regexCost(tree *syntax.Regexp) int {
	cost := 0
	for _, sub := range tree.Sub {
		cost += regexCost(sub)
	}
	switch tree.Op {
	case syntax.OpLiteral:
		cost = len(tree.Rune)
	case syntax.OpRepeat:
		cost = (cost + 1) * max(tree.Min, tree.Max, 1)
	default:
		cost += 1 + len(tree.Rune)/16 // the ranges of a character class
	}
	return min(cost, regexCostMax+1)
}

// maybeResolve starts to resolve the member's regex if the topics have changed. Kafka uses the
// rights of whichever member sends a heartbeat; here only a subscriber of the regex counts.
func (m *member) maybeResolve(now store.Time, mayDescribe func(string) bool) {
	g, r := m.group.owner, m.group.regexes[m.regex]
	if r == nil || g.paused || r.resolving || now < r.resolveAfter || g.running >= tasksMax/2 {
		return
	}
	if r.topicsVersion == g.topicsVersion && now < r.resolveAfter+store.Time(regexRefresh) {
		return
	}
	r.resolving, r.topicsVersion = true, g.topicsVersion
	g.start(&regexTask{group: m.group, regex: r, pattern: r.pattern, topics: g.topics, mayDescribe: mayDescribe})
}

// regexTask finds the topics that a regex matches.
type regexTask struct {
	group *group // for finish only
	regex *regex // for finish only

	pattern     string
	topics      Topics
	mayDescribe func(string) bool

	compiled *regexp.Regexp
	perStep  int
	names    []string
	next     int // index into names
	matches  []string
}

// Step implements Task.
func (t *regexTask) Step() bool {
	if t.compiled == nil {
		cost, err := checkRegex(t.pattern)
		if err != nil { // from the log of a release with other limits; it matches nothing
			return true
		}
		// Anchors cannot be added to the text, which may end in an open \Q.
		t.compiled = regexp.MustCompile(t.pattern)
		t.compiled.Longest()
		t.perStep, t.names = regexStepCost/max(cost, 1), t.topics.Names()
	}
	end := min(t.next+t.perStep, len(t.names))
	for _, name := range t.names[t.next:end] {
		if t.compiled.FindString(name) == name && (t.mayDescribe == nil || t.mayDescribe(name)) {
			t.matches = append(t.matches, name)
		}
	}
	t.next = end
	if end < len(t.names) {
		return false
	}
	slices.Sort(t.matches)
	return true
}

func (t *regexTask) finish(now store.Time) {
	gr, r := t.group, t.regex
	r.resolving, r.resolveAfter = false, now+store.Time(min(store.Millis(len(t.names)), regexPauseMax))
	same := slices.Equal(r.matches, t.matches)
	if r.members == 0 || same && r.size > 0 {
		return
	}
	size := namesBytes(t.matches)
	if size > topicListBytesMax || gr.checkGrowth(2*(size-namesBytes(r.matches)), size+len(r.pattern)) != nil {
		r.topicsVersion, r.resolveAfter = 0, now+store.Time(tooLargePause)
		gr.emit(store.AssignmentTooLarge, store.Cause{})
		return
	}
	if !same {
		gr.bumpEpoch(now, store.Cause{Reason: reasonRegex})
	}
	gr.setMatches(r, t.matches)
	gr.write(regexKey(r.pattern), r.value(), &r.size)
}

// setMatches changes the matches of a regex in memory.
func (gr *group) setMatches(r *regex, matches []string) {
	gr.account(0, namesBytes(matches)-namesBytes(r.matches))
	gr.countTopics(matches, 1)
	gr.countTopics(r.matches, -1)
	r.matches = matches
}
