package assignor

import (
	"fmt"
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"

	"pgregory.net/rapid"
)

func topicID(n int) TopicID { return TopicID{byte(n >> 16), byte(n >> 8), byte(n), 1} }

type topicPartition struct {
	topic TopicID
	index int32
}

// drawGroup draws topics and members. Subscriptions and current assignments include topics and
// partitions that do not exist, and partitions with two owners.
func drawGroup(t *rapid.T, equal bool) ([]Topic, []Member) {
	topics := make([]Topic, rapid.IntRange(0, 6).Draw(t, "topics"))
	for i := range topics {
		topics[i] = Topic{topicID(i), rapid.Int32Range(0, 20).Draw(t, "partitions")}
	}
	id := rapid.Map(rapid.IntRange(0, len(topics)), topicID)
	subscription := rapid.SliceOfN(id, 0, 8)
	share := rapid.Custom(func(t *rapid.T) TopicPartitions {
		return TopicPartitions{id.Draw(t, "topic"), rapid.SliceOfN(rapid.Int32Range(-1, 21), 0, 20).Draw(t, "owned")}
	})
	common := subscription.Draw(t, "common")
	members := make([]Member, rapid.IntRange(0, 9).Draw(t, "members"))
	for i := range members {
		m := Member{ID: fmt.Sprint("m", i), Topics: common, Current: rapid.SliceOfN(share, 0, 4).Draw(t, "current")}
		if !equal && rapid.Bool().Draw(t, "differs") {
			m.Topics = subscription.Draw(t, "subscription")
		}
		if rapid.Bool().Draw(t, "static") {
			m.Instance = fmt.Sprint("i", 9-i)
		}
		members[i] = m
	}
	return topics, members
}

func owners(t rapid.TB, result []Assignment) map[topicPartition]int {
	all := map[topicPartition]int{}
	for m, a := range result {
		for i, share := range a {
			if len(share.Partitions) == 0 || !slices.IsSorted(share.Partitions) ||
				i > 0 && slices.Compare(a[i-1].Topic[:], share.Topic[:]) >= 0 {
				t.Fatalf("assignment of member %d is not canonical: %v", m, a)
			}
			for _, p := range share.Partitions {
				if other, ok := all[topicPartition{share.Topic, p}]; ok {
					t.Fatalf("members %d and %d both have partition %d of %x", other, m, p, share.Topic)
				}
				all[topicPartition{share.Topic, p}] = m
			}
		}
	}
	return all
}

func size(a Assignment) (n int) {
	for _, share := range a {
		n += len(share.Partitions)
	}
	return n
}

func withCurrent(members []Member, result []Assignment) []Member {
	members = slices.Clone(members)
	for i := range members {
		members[i].Current = result[i]
	}
	return members
}

func TestInvariants(t *testing.T) {
	for _, name := range Names() {
		t.Run(name, rapid.MakeCheck(func(t *rapid.T) {
			assign := ByName(name)
			topics, members := drawGroup(t, false)
			result := assign(topics, members)
			owner, want := owners(t, result), 0
			for _, topic := range topics {
				subscribes := func(m Member) bool { return slices.Contains(m.Topics, topic.ID) }
				if !slices.ContainsFunc(members, subscribes) {
					continue
				}
				want += int(topic.Partitions)
				for p := range topic.Partitions {
					if m, ok := owner[topicPartition{topic.ID, p}]; !ok || !subscribes(members[m]) {
						t.Fatalf("no subscriber has partition %d of %x", p, topic.ID)
					}
				}
			}
			if len(owner) != want {
				t.Fatalf("%d partitions assigned, want %d", len(owner), want)
			}
			if again := assign(topics, withCurrent(members, result)); !reflect.DeepEqual(again, result) {
				t.Fatalf("second assignment = %v, want %v", again, result)
			}

			slices.Reverse(topics)
			slices.Reverse(members)
			for i := range members {
				members[i].Topics = slices.Clone(members[i].Topics)
				slices.Reverse(members[i].Topics)
			}
			reversed := assign(topics, members)
			if slices.Reverse(reversed); !reflect.DeepEqual(reversed, result) {
				t.Fatalf("assignment of the reversed input = %v, want %v", reversed, result)
			}
		}))
	}
	if ByName("sticky") != nil {
		t.Error("ByName returned an assignor for an unknown name")
	}
}

func TestUniformIsBalanced(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		topics, members := drawGroup(t, false)
		result := Uniform(topics, members)
		for i, a := range result {
			for _, share := range a {
				for j, other := range members {
					if slices.Contains(other.Topics, share.Topic) && size(a) > size(result[j])+1 {
						t.Fatalf("member %d has %d partitions, and member %d, which could take one, has %d",
							i, size(a), j, size(result[j]))
					}
				}
			}
		}
	})
}

// With equal subscriptions, members keep as many partitions as any balanced assignment allows.
func TestUniformMovesTheFewestPartitions(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		topics, members := drawGroup(t, true)
		if len(members) == 0 {
			return
		}
		// Some partitions have no owner, and the others are spread unevenly.
		current := Uniform(topics, members)
		total := len(owners(t, current))
		before := make([]Assignment, len(members))
		had := map[topicPartition]int{}
		for _, share := range slices.Concat(current...) {
			if m := rapid.IntRange(-1, len(members)-1).Draw(t, "owner"); m >= 0 {
				before[m] = append(before[m], share)
				for _, p := range share.Partitions {
					had[topicPartition{share.Topic, p}] = m
				}
			}
		}
		quota, extra, want := total/len(members), total%len(members), 0
		for _, a := range before {
			want += min(size(a), quota)
			if size(a) > quota && extra > 0 {
				want, extra = want+1, extra-1
			}
		}
		kept := 0
		for p, m := range owners(t, Uniform(topics, withCurrent(members, before))) {
			if old, ok := had[p]; ok && old == m {
				kept++
			}
		}
		if kept != want {
			t.Fatalf("%d partitions stayed, want %d", kept, want)
		}
	})
}

func TestUniformSpreadsEachTopicOverANewMember(t *testing.T) {
	a, b := topicID(0), topicID(1)
	all := []int32{0, 1, 2, 3}
	got := Uniform([]Topic{{a, 4}, {b, 4}}, []Member{
		{ID: "old", Topics: []TopicID{a, b}, Current: Assignment{{a, all}, {b, all}}},
		{ID: "new", Topics: []TopicID{a, b}},
	})
	want := []Assignment{{{a, all[:2]}, {b, all[:2]}}, {{a, all[2:]}, {b, all[2:]}}}
	if !reflect.DeepEqual(got, want) {
		t.Fatalf("assignment = %v, want %v", got, want)
	}
}

func TestUniformMovesOnlyWhatANewSubscriberTakes(t *testing.T) {
	a, b := topicID(0), topicID(1)
	got := Uniform([]Topic{{a, 4}, {b, 3}}, []Member{
		{ID: "1", Topics: []TopicID{a, b}, Current: Assignment{{a, []int32{0, 1, 2}}, {b, []int32{1}}}},
		{ID: "2", Topics: []TopicID{a, b}, Current: Assignment{{a, []int32{3}}, {b, []int32{0, 2}}}},
		{ID: "3", Topics: []TopicID{a}},
	})
	if size(got[2]) != 2 || len(got[2]) != 1 || size(got[0])+size(got[1]) != 5 ||
		!reflect.DeepEqual(got[0][len(got[0])-1], TopicPartitions{b, []int32{1}}) {
		t.Fatalf("assignment = %v, want two partitions of the first topic moved and no others", got)
	}
}

// Range is compared with its definition, topic by topic.
func TestRangeAssignsContiguousRanges(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		topics, members := drawGroup(t, false)
		owner := owners(t, Range(topics, members))
		for _, topic := range topics {
			var static, dynamic []int
			for i, m := range members {
				switch {
				case !slices.Contains(m.Topics, topic.ID):
				case m.Instance != "":
					static = slices.Insert(static, 0, i) // drawGroup's instance IDs descend
				default:
					dynamic = append(dynamic, i)
				}
			}
			p, subscribers := int32(0), append(static, dynamic...)
			for i, m := range subscribers {
				left := int32(len(subscribers) - i)
				for end := p + (topic.Partitions-p+left-1)/left; p < end; p++ {
					if got := owner[topicPartition{topic.ID, p}]; got != m {
						t.Fatalf("member %d has partition %d of %x, want member %d", got, p, topic.ID, m)
					}
				}
			}
		}
	})
}

func TestRangeIgnoresTheMemberIDsOfStaticMembers(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		topics, members := drawGroup(t, false)
		want := Range(topics, members)
		for i := range members {
			if members[i].Instance != "" {
				members[i].ID = fmt.Sprint(rapid.Int().Draw(t, "id"), "-", i)
			}
		}
		if got := Range(topics, members); !reflect.DeepEqual(got, want) {
			t.Fatalf("assignment = %v, want %v", got, want)
		}
	})
}

// BenchmarkAssign assigns 100,000 partitions of 1,000 topics to 10,000 members: from nothing, after
// one member has joined, and after the group has doubled.
func BenchmarkAssign(b *testing.B) {
	topics, ids := make([]Topic, 1000), make([]TopicID, 1000)
	for i := range topics {
		ids[i] = topicID(i)
		topics[i] = Topic{ids[i], 100}
	}
	for _, shape := range []struct{ subscriptions, topics int }{{1, 1000}, {10, 500}, {10_000, 20}} {
		random := rand.New(rand.NewPCG(1, 2))
		members := make([]Member, 10_000)
		for i := range members {
			members[i] = Member{ID: fmt.Sprint(random.Uint64()), Topics: members[i%shape.subscriptions].Topics}
			if i < shape.subscriptions {
				for _, t := range random.Perm(len(ids))[:shape.topics] {
					members[i].Topics = append(members[i].Topics, ids[t])
				}
			}
		}
		run := func(name string, assign Func, old int) {
			b.Run(fmt.Sprintf("subscriptions=%d/%s", shape.subscriptions, name), func(b *testing.B) {
				input := append(withCurrent(members[:old], assign(topics, members[:old])), members[old:]...)
				b.ReportAllocs()
				for b.Loop() {
					assign(topics, input)
				}
			})
		}
		run("range", Range, 0)
		run("uniform/new", Uniform, 0)
		run("uniform/join", Uniform, len(members)-1)
		run("uniform/double", Uniform, len(members)/2)
	}
}
