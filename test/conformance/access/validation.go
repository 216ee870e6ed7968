package main

import (
	"crypto/pbkdf2"
	"crypto/sha256"
	"math"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"
)

type (
	acl         = kmsg.CreateACLsRequestCreation
	aclFilter   = kmsg.DeleteACLsRequestFilter
	upsertion   = kmsg.AlterUserSCRAMCredentialsRequestUpsertion
	deletion    = kmsg.AlterUserSCRAMCredentialsRequestDeletion
	quotaEntry  = kmsg.AlterClientQuotasRequestEntry
	quotaFilter = kmsg.DescribeClientQuotasRequestComponent
)

const (
	allow = kmsg.ACLPermissionTypeAllow
	deny  = kmsg.ACLPermissionTypeDeny

	scramSHA256, scramSHA512 = 1, 2
	minIterations            = 4096

	matchExact, matchDefault, matchAny = 0, 1, 2
)

// adminStep is a request of the super user, which is sent once at the highest version. Later steps
// see what earlier ones have changed.
type adminStep struct {
	name    string
	request kmsg.Request
}

func aclSteps() []adminStep {
	valid := onTopic(read).acl("valid", allow)
	with := func(change func(*acl)) acl { a := valid; change(&a); return a }
	where := func(change func(*aclFilter)) aclFilter {
		f := anyACL
		f.Principal = &valid.Principal
		change(&f)
		return f
	}
	named := func(name string, pattern kmsg.ACLResourcePatternType) aclFilter {
		return where(func(f *aclFilter) { f.ResourceName, f.ResourcePatternType = &name, pattern })
	}
	literal := func(kind kmsg.ACLResourceType, name string) acl {
		return with(func(a *acl) {
			a.ResourceType, a.ResourceName, a.ResourcePatternType = kind, name, kmsg.ACLResourcePatternTypeLiteral
		})
	}
	return []adminStep{
		{"nothing", createACLs()},
		{"twice in a request", createACLs(valid, valid)},
		{"existing", createACLs(valid)},
		{"literal and wildcard", createACLs(literal(kmsg.ACLResourceTypeTopic, "own-topic"), literal(kmsg.ACLResourceTypeTopic, "*"))},
		{"transactional ID", createACLs(literal(kmsg.ACLResourceTypeTransactionalId, "id"))},
		{"delegation token", createACLs(literal(kmsg.ACLResourceTypeDelegationToken, "token"))},
		{"user", createACLs(literal(kmsg.ACLResourceTypeUser, "User:a"))},
		{"invalid topic name", createACLs(literal(kmsg.ACLResourceTypeTopic, "a/b"))},
		{"other principal type", createACLs(with(func(a *acl) { a.Principal = "Group:a" }))},
		{"host name", createACLs(with(func(a *acl) { a.Principal, a.Host = "User:a", "example.com" }))},
		{"empty host", createACLs(with(func(a *acl) { a.Principal, a.Host = "User:a", "" }))},
		{"subnet", createACLs(with(func(a *acl) { a.Principal, a.Host = "User:a", "192.0.2.0/24" }))},
		{"invalid subnet", createACLs(with(func(a *acl) { a.Principal, a.Host = "User:a", "192.0.2.0/33" }))},
		{"empty name beside a valid ACL", createACLs(literal(kmsg.ACLResourceTypeTopic, ""), valid)},
		{"wrong cluster name", createACLs(literal(kmsg.ACLResourceTypeCluster, "cluster"))},
		{"principal without a type", createACLs(with(func(a *acl) { a.Principal = "a" }))},
		{"empty principal", createACLs(with(func(a *acl) { a.Principal = "" }))},
		{"resource type ANY", createACLs(with(func(a *acl) { a.ResourceType = kmsg.ACLResourceTypeAny }))},
		{"pattern type MATCH", createACLs(with(func(a *acl) { a.ResourcePatternType = kmsg.ACLResourcePatternTypeMatch }))},
		{"operation ANY", createACLs(with(func(a *acl) { a.Operation = kmsg.ACLOperationAny }))},
		{"permission ANY", createACLs(with(func(a *acl) { a.PermissionType = kmsg.ACLPermissionTypeAny }))},
		{"operation UNKNOWN", createACLs(with(func(a *acl) { a.Operation = 0 }))},
		{"operation 99", createACLs(with(func(a *acl) { a.Operation = 99 }))},

		{"by principal", describeACLs(where(func(*aclFilter) {}))},
		{"MATCH", describeACLs(named("own-topic", kmsg.ACLResourcePatternTypeMatch))},
		{"ANY", describeACLs(named("own-topic", kmsg.ACLResourcePatternTypeAny))},
		{"PREFIXED", describeACLs(named(ownPrefix, kmsg.ACLResourcePatternTypePrefixed))},
		{"empty name", describeACLs(named("", kmsg.ACLResourcePatternTypeAny))},
		{"operation ALL", describeACLs(where(func(f *aclFilter) { f.Operation = kmsg.ACLOperationAll }))},
		{"operation UNKNOWN", describeACLs(where(func(f *aclFilter) { f.Operation = 0 }))},
		{"operation 99", describeACLs(where(func(f *aclFilter) { f.Operation = 99 }))},

		{"nothing", deleteACLs()},
		{"no match", deleteACLs(named("none", kmsg.ACLResourcePatternTypeLiteral))},
		{"operation UNKNOWN", deleteACLs(where(func(f *aclFilter) { f.Operation = 0 }))},
		{"operation 99", deleteACLs(where(func(f *aclFilter) { f.Operation = 99 }))},
		{"overlapping filters", deleteACLs(named("own-topic", kmsg.ACLResourcePatternTypeMatch), named("*", kmsg.ACLResourcePatternTypeLiteral))},
		{"after the deletion", describeACLs(where(func(*aclFilter) {}))},
	}
}

func userSteps() []adminStep {
	valid := credential("valid", "password")
	with := func(change func(*upsertion)) upsertion { u := valid; change(&u); return u }
	sha512 := with(func(u *upsertion) { u.Mechanism, u.SaltedPassword = scramSHA512, make([]byte, 64) })
	change := func(d deletion, upsertions ...upsertion) kmsg.Request {
		return &kmsg.AlterUserSCRAMCredentialsRequest{Deletions: []deletion{d}, Upsertions: upsertions}
	}
	return []adminStep{
		{"nothing", upsertUsers()},
		{"new user", upsertUsers(valid)},
		{"second mechanism", upsertUsers(sha512)},
		{"both mechanisms in a request", upsertUsers(valid, sha512)},
		{"twice in a request", upsertUsers(valid, valid)},
		{"empty name beside a valid user", upsertUsers(with(func(u *upsertion) { u.Name = "" }), valid)},
		{"mechanism 0", upsertUsers(with(func(u *upsertion) { u.Mechanism = 0 }))},
		{"mechanism 3", upsertUsers(with(func(u *upsertion) { u.Mechanism = 3 }))},
		{"4095 iterations", upsertUsers(with(func(u *upsertion) { u.Iterations = 4095 }))},
		{"-1 iterations", upsertUsers(with(func(u *upsertion) { u.Iterations = -1 }))},
		{"16384 iterations", upsertUsers(with(func(u *upsertion) { u.Iterations = 16384 }))},
		{"16385 iterations", upsertUsers(with(func(u *upsertion) { u.Iterations = 16385 }))},
		{"empty salt", upsertUsers(with(func(u *upsertion) { u.Name, u.Salt = "no-salt", nil }))},
		{"short salted password", upsertUsers(with(func(u *upsertion) { u.Name, u.SaltedPassword = "short", []byte{1} }))},
		{"existing and missing", describeUsers("valid", "missing")},
		{"twice in a request", describeUsers("valid", "valid")},
		{"empty name", describeUsers("")},
		{"delete and upsert", change(deletion{Name: "valid", Mechanism: scramSHA256}, valid)},
		{"delete a missing user", change(deletion{Name: "missing", Mechanism: scramSHA256})},
		{"delete an empty name", change(deletion{Mechanism: scramSHA256})},
		{"delete mechanism 0", change(deletion{Name: "valid"})},
		{"delete", change(deletion{Name: "valid", Mechanism: scramSHA256})},
		{"delete again", change(deletion{Name: "valid", Mechanism: scramSHA256})},
		{"after the deletion", describeUsers("valid")},
	}
}

func quotaSteps() []adminStep {
	const rate = "producer_byte_rate"
	twice, removal := quota("user=a", rate, 1e9), quota("user=a", rate, 0)
	twice.Ops = append(twice.Ops, twice.Ops...)
	removal.Ops[0].Remove = true
	validateOnly := alterQuotas(quota("user=validated", rate, 1e9))
	validateOnly.ValidateOnly = true
	exactly := func(kind, name string) quotaFilter {
		return quotaFilter{EntityType: kind, MatchType: matchExact, Match: &name}
	}
	return []adminStep{
		{"nothing", alterQuotas()},
		{"every kind of entity", alterQuotas(quota("user=a", rate, 1e9), quota("user", rate, 2e9), quota("client-id=c", rate, 3e9),
			quota("client-id", rate, 4e9), quota("user=a client-id=c", rate, 5e9), quota("user=a client-id", rate, 6e9), quota("user client-id=c", rate, 7e9))},
		{"consumer_byte_rate", alterQuotas(quota("user=b", "consumer_byte_rate", 1e9))},
		{"controller_mutation_rate", alterQuotas(quota("user=b", "controller_mutation_rate", 0.5))},
		{"request_percentage", alterQuotas(quota("user=c client-id=d", "request_percentage", 50))},
		{"connection_creation_rate", alterQuotas(quota("ip=192.0.2.1", "connection_creation_rate", 50))},
		{"validate only", validateOnly},
		{"unknown key beside a valid entry", alterQuotas(quota("user=b", "unknown", 1), quota("user=a", rate, 1e9))},
		{"key of another entity type", alterQuotas(quota("user=a", "connection_creation_rate", 1))},
		{"zero", alterQuotas(quota("user=a", rate, 0))},
		{"negative", alterQuotas(quota("user=a", rate, -1))},
		{"fraction", alterQuotas(quota("user=a", rate, 1.5))},
		{"infinite", alterQuotas(quota("user=a", rate, math.Inf(1)))},
		{"key twice", alterQuotas(twice)},
		{"entity twice", alterQuotas(quota("user=a", rate, 1e9), quota("user=a", rate, 1e9))},
		{"no entity", alterQuotas(quota("", rate, 1e9))},
		{"empty name", alterQuotas(quota("user=", rate, 1e9))},
		{"unknown entity type", alterQuotas(quota("group=a", rate, 1e9))},
		{"entity type twice", alterQuotas(quota("user=x user=y", rate, 1e9))},
		{"user and IP", alterQuotas(quota("user=a ip=192.0.2.1", rate, 1e9))},

		{"a user", describeQuotas(false, exactly("user", "a"))},
		{"a user, strict", describeQuotas(true, exactly("user", "a"))},
		{"several keys", describeQuotas(true, exactly("user", "b"))},
		{"only validated", describeQuotas(false, exactly("user", "validated"))},
		{"default user", describeQuotas(false, quotaFilter{EntityType: "user", MatchType: matchDefault})},
		{"any client ID, strict", describeQuotas(true, quotaFilter{EntityType: "client-id", MatchType: matchAny})},
		{"user and client ID", describeQuotas(false, exactly("user", "a"), exactly("client-id", "c"))},
		{"no component, strict", describeQuotas(true)},
		{"an IP without quotas", describeQuotas(false, exactly("ip", "192.0.2.2"))},
		{"unknown entity type", describeQuotas(false, exactly("group", "a"))},
		{"empty entity type", describeQuotas(false, exactly("", "a"))},
		{"entity type twice", describeQuotas(false, exactly("user", "a"), exactly("user", "b"))},
		{"user and IP", describeQuotas(false, exactly("user", "a"), exactly("ip", "192.0.2.1"))},
		{"exact without a name", describeQuotas(false, quotaFilter{EntityType: "user", MatchType: matchExact})},
		{"default with a name", describeQuotas(false, quotaFilter{EntityType: "user", MatchType: matchDefault, Match: new("a")})},
		{"match type 3", describeQuotas(false, quotaFilter{EntityType: "user", MatchType: 3})},

		{"remove", alterQuotas(removal)},
		{"remove again", alterQuotas(removal)},
		{"after the removal", describeQuotas(true, exactly("user", "a"))},
	}
}

var anyACL = aclFilter{
	ResourceType: kmsg.ACLResourceTypeAny, ResourcePatternType: kmsg.ACLResourcePatternTypeAny,
	Operation: kmsg.ACLOperationAny, PermissionType: kmsg.ACLPermissionTypeAny,
}

// filterOf returns a filter for the ACLs of a's principal.
func filterOf(a acl) aclFilter {
	f := anyACL
	f.Principal = &a.Principal
	return f
}

// literalACL returns an ACL that the requests of version 0, which have no pattern type, can name.
func literalACL(user string) acl {
	a := onTopic(read).acl(user, allow)
	a.ResourceName, a.ResourcePatternType = "planted-topic", kmsg.ACLResourcePatternTypeLiteral
	return a
}

func createACLs(acls ...acl) kmsg.Request          { return &kmsg.CreateACLsRequest{Creations: acls} }
func deleteACLs(filters ...aclFilter) kmsg.Request { return &kmsg.DeleteACLsRequest{Filters: filters} }

func describeACLs(f aclFilter) kmsg.Request {
	return &kmsg.DescribeACLsRequest{ResourceType: f.ResourceType, ResourceName: f.ResourceName, ResourcePatternType: f.ResourcePatternType,
		Principal: f.Principal, Host: f.Host, Operation: f.Operation, PermissionType: f.PermissionType}
}

// credential returns a user's SCRAM-SHA-256 credential.
func credential(user, password string) upsertion {
	salt := []byte("sixteen bytes...")
	salted, err := pbkdf2.Key(sha256.New, password, salt, minIterations, sha256.Size)
	if err != nil {
		panic(err) // the lengths are constants
	}
	return upsertion{Name: user, Mechanism: scramSHA256, Iterations: minIterations, Salt: salt, SaltedPassword: salted}
}

func upsertUsers(upsertions ...upsertion) kmsg.Request {
	return &kmsg.AlterUserSCRAMCredentialsRequest{Upsertions: upsertions}
}

func describeUsers(names ...string) kmsg.Request {
	return &kmsg.DescribeUserSCRAMCredentialsRequest{Users: each(names, func(name string) kmsg.DescribeUserSCRAMCredentialsRequestUser {
		return kmsg.DescribeUserSCRAMCredentialsRequestUser{Name: name}
	})}
}

// quota sets one key of an entity, whose words are TYPE=NAME, or TYPE for the default.
func quota(entity, key string, value float64) quotaEntry {
	entry := quotaEntry{Ops: []kmsg.AlterClientQuotasRequestEntryOp{{Key: key, Value: value}}}
	for word := range strings.FieldsSeq(entity) {
		part := kmsg.AlterClientQuotasRequestEntryEntity{Type: word}
		if kind, name, ok := strings.Cut(word, "="); ok {
			part.Type, part.Name = kind, &name
		}
		entry.Entity = append(entry.Entity, part)
	}
	return entry
}

func alterQuotas(entries ...quotaEntry) *kmsg.AlterClientQuotasRequest {
	return &kmsg.AlterClientQuotasRequest{Entries: entries}
}

func describeQuotas(strict bool, filters ...quotaFilter) kmsg.Request {
	return &kmsg.DescribeClientQuotasRequest{Components: filters, Strict: strict}
}
