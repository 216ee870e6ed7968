package acl

import (
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"
	"pgregory.net/rapid"

	"github.com/oncemq/oncemq/internal/security"
)

// model is a naive Set that scans all ACLs.
type model map[ACL]bool

// hostAddresses lists, for each host of the model test, which of its clients' addresses it matches.
var hostAddresses = map[string]string{
	"10.0.0.1": "10.0.0.1", "::ffff:10.0.0.1": "10.0.0.1", "10.0.0.0/8": "10.0.0.1 10.0.0.200 10.1.0.1", "10.0.0.130/25": "10.0.0.200",
	"0.0.0.0/0": "10.0.0.1 10.0.0.200 10.1.0.1", "0:0:0:0:0:0:0:1": "::1", "::1": "::1", "fe80::/10": "fe80::1%eth0", "localhost": "",
}

func appliesTo(a ACL, c Client) bool {
	return (a.Principal == c.Principal || a.Principal == "User:*" || strings.Contains(string(c.Groups), string(a.Principal)+"\n")) &&
		(a.Host == "*" || slices.Contains(strings.Fields(hostAddresses[a.Host]), c.Address.String()))
}

func covers(a ACL, name string) bool {
	if a.Pattern == Prefixed {
		return strings.HasPrefix(name, a.Name)
	}
	return a.Name == name || a.Name == "*"
}

func (m model) allows(c Client, op Operation, r Resource) (allowed bool) {
	implying := map[Operation][]Operation{Describe: {Read, Write, Delete, Alter}, DescribeConfigs: {AlterConfigs}}[op]
	for a := range m {
		if a.Type != r.Type || !covers(a, r.Name) || !appliesTo(a, c) {
			continue
		}
		named := a.Operation == op || a.Operation == All
		if named && a.Permission == Deny {
			return false
		}
		allowed = allowed || a.Permission == Allow && (named || slices.Contains(implying, a.Operation))
	}
	return allowed
}

// allowsAny tries each allowed pattern with a name that no longer pattern matches.
func (m model) allowsAny(c Client, t ResourceType) bool {
	for a := range m {
		name := a.Name
		if a.Pattern == Prefixed {
			name += "?"
		} else if name == "*" {
			name = "?"
		}
		if m.allows(c, Write, Resource{t, name}) {
			return true
		}
	}
	return false
}

func (m model) matching(f Filter) model {
	is := func(want *string, got string) bool { return want == nil || *want == got }
	found := model{}
	for a := range m {
		name := is(f.Name, a.Name) && (f.Pattern == AnyPattern || f.Pattern == a.Pattern)
		if f.Pattern == Match {
			name = f.Name == nil || covers(a, *f.Name)
		}
		if name && (f.Type == AnyType || f.Type == a.Type) && is(f.Principal, string(a.Principal)) && is(f.Host, a.Host) &&
			(f.Operation == AnyOperation || f.Operation == a.Operation) && (f.Permission == AnyPermission || f.Permission == a.Permission) {
			found[a] = true
		}
	}
	return found
}

// checkExplanation compares Explain with a search through all ACLs.
func (m model) checkExplanation(t *rapid.T, s *Set, c Client, op Operation, r Resource) {
	allowing, denying := model{}, model{}
	for a := range m {
		if a.Permission == Allow {
			allowing[a] = true
		} else if a.Type == r.Type && appliesTo(a, c) && covers(a, r.Name) && (a.Operation == op || a.Operation == All) {
			denying[a] = true
		}
	}
	e := s.Explain(c, op, r)
	if e.Granted != allowing.allows(c, op, r) || len(e.Denying) != min(len(denying), DenyingMax) ||
		slices.ContainsFunc(e.Denying, func(a ACL) bool { return !denying[a] }) {
		t.Fatalf("%v, %v on %v: explanation = %+v, want the denying ACLs %v", c, op, r, e, denying)
	}
}

func TestSetMatchesModel(t *testing.T) {
	names := rapid.SampledFrom([]string{"*", "*a", "a", "ab", "abc", "abcde", "abd", "b"})
	principals := rapid.SampledFrom([]string{"User:a", "User:ab", "User:*", "Group:a", "Group:ab"})
	hosts := rapid.OneOf(rapid.Just("*"), rapid.SampledFrom(slices.Sorted(maps.Keys(hostAddresses))))
	ops := rapid.SampledFrom([]Operation{Write, All, Read, Describe, Delete, Alter, AlterConfigs, DescribeConfigs, TwoPhaseCommit})
	acls := rapid.Custom(func(t *rapid.T) ACL {
		return ACL{
			Resource{ResourceType(rapid.IntRange(2, 3).Draw(t, "type")), names.Draw(t, "name")}, PatternType(rapid.IntRange(3, 4).Draw(t, "pattern")),
			security.Principal(principals.Draw(t, "principal")), hosts.Draw(t, "host"), ops.Draw(t, "operation"),
			rapid.SampledFrom([]Permission{Allow, Allow, Deny}).Draw(t, "permission"),
		}
	})
	rapid.Check(t, func(t *rapid.T) {
		var s *Set
		m, drawn := model{}, rapid.SliceOfN(acls, 12, 40).Draw(t, "acls")
		for _, a := range drawn {
			if next := s.With(a); (next == s) != m[a] {
				t.Fatalf("With(%v) returned the same set: %t", a, next == s)
			}
			s, m[a] = s.With(a), true
		}
		before, listed := s, slices.Collect(s.All())
		for _, a := range rapid.SliceOf(rapid.OneOf(rapid.SampledFrom(drawn), acls)).Draw(t, "deleted") {
			s = s.Without(a)
			delete(m, a)
		}
		var rebuilt *Set
		for a := range m {
			rebuilt = rebuilt.With(a)
		}
		if !reflect.DeepEqual(s, rebuilt) || s.Len() != len(m) || !slices.Equal(slices.Collect(before.All()), listed) {
			t.Fatal("the set depends on its history, or a change modified an earlier set")
		}
		for _, address := range []string{"10.0.0.1", "10.0.0.200", "10.1.0.1", "::1", "fe80::1%eth0", ""} {
			c := Client{Principal: rapid.SampledFrom([]security.Principal{"User:a", "User:ab", "User:"}).Draw(t, "client")}
			c.Address, _ = netip.ParseAddr(address)
			c.Groups, _ = security.NewGroups("", rapid.SliceOf(rapid.SampledFrom([]string{"a", "ab", "*"})).Draw(t, "groups"))
			for _, name := range []string{"", "*", "a", "ab", "abc", "abcd", "abcdef", "b", "c"} {
				for op := Read; op < operations; op++ {
					if got := s.Allowed(c, Topic(name)).Has(op); got != m.allows(c, op, Topic(name)) {
						t.Fatalf("%v may %v topic %q: %t", c, op, name, got)
					}
				}
				m.checkExplanation(t, s, c, ops.Filter(func(op Operation) bool { return op != All }).Draw(t, "explained"), Topic(name))
			}
			if got := s.AllowsAny(c, Write, TopicType); got != m.allowsAny(c, TopicType) {
				t.Fatalf("%v may write to any topic: %t", c, got)
			}
			f := Filter{
				ResourceType(rapid.IntRange(1, 3).Draw(t, "type")), rapid.Ptr(names, true).Draw(t, "name"), PatternType(rapid.IntRange(1, 4).Draw(t, "pattern")),
				rapid.Ptr(principals, true).Draw(t, "principal"), rapid.Ptr(hosts, true).Draw(t, "host"),
				rapid.OneOf(rapid.Just(AnyOperation), ops).Draw(t, "operation"), Permission(rapid.IntRange(1, 3).Draw(t, "permission")),
			}
			got, want := slices.Collect(s.Matching(f)), m.matching(f)
			if len(got) != len(want) || slices.ContainsFunc(got, func(a ACL) bool { return !want[a] }) {
				t.Fatalf("filter matches %v, want %v", got, want)
			}
		}
	})
}

func TestDeniesGroups(t *testing.T) {
	member := Client{Principal: "User:a", Groups: "Group:g\n"}
	for a, want := range map[ACL]bool{
		{Topic("t"), Literal, "Group:g", "*", Read, Deny}:   true,
		{Topic("t"), Prefixed, "Group:g", "*", Write, Deny}: true,
		{Topic("*"), Literal, "Group:g", "*", All, Deny}:    true,
		{Topic("t"), Literal, "Group:g", "*", Delete, Deny}: false,
		{Topic("t"), Literal, "Group:g", "*", Read, Allow}:  false,
		{Topic("t"), Literal, "Group:h", "*", Read, Deny}:   false,
		{Topic("t"), Literal, "User:a", "*", Read, Deny}:    false,
		{Group("t"), Literal, "Group:g", "*", Read, Deny}:   false,
	} {
		if got := new(Set).With(a).DeniesGroups(member); got != want {
			t.Errorf("with %v: %t, want %t", a, got, want)
		}
	}
}

func TestNumbersAreKafkas(t *testing.T) {
	for op := AnyOperation; op <= DescribeTokens; op++ {
		if want := kmsg.ACLOperation(op).String(); op.String() != want {
			t.Errorf("operation %d is %s, want %s", op, op, want)
		}
	}
	for kind := AnyType; kind < resourceTypes; kind++ {
		if want := strings.ReplaceAll(kmsg.ACLResourceType(kind).String(), "_", ""); !strings.EqualFold(kind.String(), want) {
			t.Errorf("resource type %d is %s, want %s", kind, kind, want)
		}
	}
}

func TestCheckRejectsMalformedACLs(t *testing.T) {
	valid := ACL{Topic("t"), Literal, "User:a", "*", Read, Allow}
	if err := valid.Check(); err != nil {
		t.Fatal(err)
	}
	for i, spoil := range []func(*ACL){
		func(a *ACL) { a.Type = AnyType }, func(a *ACL) { a.Type = resourceTypes }, func(a *ACL) { a.Type = ClusterType },
		func(a *ACL) { a.Pattern = Match }, func(a *ACL) { a.Operation = AnyOperation }, func(a *ACL) { a.Operation = operations },
		func(a *ACL) { a.Permission = AnyPermission }, func(a *ACL) { a.Name = "" }, func(a *ACL) { a.Name = "\xff" },
		func(a *ACL) { a.Name = strings.Repeat("n", TextBytesMax+1) }, func(a *ACL) { a.Principal = "a" }, func(a *ACL) { a.Principal = "User:\n" },
		func(a *ACL) { a.Host = "" }, func(a *ACL) { a.Host = "10.0.0.0/33" }, func(a *ACL) { a.Host = "::ffff:10.0.0.0/104" },
	} {
		a := valid
		if spoil(&a); !errors.Is(a.Check(), ErrInvalid) {
			t.Errorf("case %d: Check(%v) = %v, want ErrInvalid", i, a, a.Check())
		}
	}
}

// shapes are ways to spread ACLs. Each returns the principal, topic and host of the ith.
var shapes = map[string]func(i int) (principal, topic, host string){
	"teams": func(i int) (string, string, string) {
		return fmt.Sprint("User:service-", i/10), fmt.Sprint("payments.events-", i), "*"
	},
	"one principal": func(i int) (string, string, string) { return "User:app", fmt.Sprint("payments.events-", i), "*" },
	"one topic":     func(i int) (string, string, string) { return fmt.Sprint("User:service-", i), "payments", "*" },
	"hosts": func(i int) (string, string, string) {
		return "User:app", "payments", fmt.Sprintf("10.0.%d.%d", i/256, i%256)
	},
}

type check struct {
	client   Client
	resource Resource
}

// populate returns 10,000 ACLs and one for Everyone, with a check that each of the former allows.
func populate(shape string) (s *Set, checks []check) {
	s = s.With(ACL{Topic("public."), Prefixed, Everyone, "*", Read, Allow})
	for i := range 10_000 {
		principal, topic, host := shapes[shape](i)
		s = s.With(ACL{Topic(topic), Literal + PatternType(i%2), security.Principal(principal), host, Write, Allow})
		address := netip.AddrFrom4([4]byte{10, 0, byte(i / 256), byte(i)})
		checks = append(checks, check{Client{Principal: security.Principal(strings.Clone(principal)), Address: address}, Topic(strings.Clone(topic))})
	}
	return s, checks
}

func TestCostDoesNotGrowWithTheSet(t *testing.T) {
	for shape := range shapes {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		s, checks := populate(shape)
		runtime.ReadMemStats(&after)
		if each := (after.TotalAlloc - before.TotalAlloc) / 10_000; each > 32<<10 {
			t.Errorf("%s: adding an ACL allocates %d bytes, want at most 32 KiB", shape, each)
		}
		if n := testing.AllocsPerRun(100, func() {
			if c := checks[7777]; !s.Allowed(c.client, c.resource).Has(Write) {
				t.Fatalf("%s: %v is denied", shape, c)
			}
		}); n > 0 {
			t.Errorf("%s: a check allocates %v times", shape, n)
		}
	}
}

// The target is below 200 ns without an allocation. With all 10,000 ACLs in use in turn, the benchmark
// mostly measures cache misses.
func BenchmarkAllowed(b *testing.B) {
	for _, shape := range slices.Sorted(maps.Keys(shapes)) {
		s, checks := populate(shape)
		for _, active := range []int{100, len(checks)} {
			b.Run(fmt.Sprintf("%s/active=%d", shape, active), func(b *testing.B) {
				b.ReportAllocs()
				for i, step := 0, len(checks)/active; b.Loop(); i = (i + step) % len(checks) {
					if c := &checks[i]; !s.Allowed(c.client, c.resource).Has(Write) {
						b.Fatalf("%v is denied", c)
					}
				}
			})
		}
	}
}
