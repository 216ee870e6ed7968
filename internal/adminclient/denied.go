package adminclient

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/wire"
)

// DeniedError names the right that a denied request needs. Kafka's code has only the type of the
// resource, so whoever sends a request adds the rest with AboutTopic or its like.
type DeniedError struct {
	Operation kmsg.ACLOperation
	Type      kmsg.ACLResourceType
	Name      string // empty for the cluster

	cause error // has Kafka's code
}

func (e *DeniedError) Error() string {
	switch {
	case e.Type == kmsg.ACLResourceTypeTopic && e.Name == ConflictsTopic:
		return wire.NeedsSuperUser
	case e.Type == kmsg.ACLResourceTypeCluster:
		return wire.Needs(e.Operation, e.Type)
	}
	return fmt.Sprintf("%s %.250q", wire.Needs(e.Operation, e.Type), e.Name)
}

func (e *DeniedError) Unwrap() error { return e.cause }

// denialCodes has Kafka's error for each type of resource.
var denialCodes = map[kmsg.ACLResourceType]*kerr.Error{
	kmsg.ACLResourceTypeTopic:           kerr.TopicAuthorizationFailed,
	kmsg.ACLResourceTypeGroup:           kerr.GroupAuthorizationFailed,
	kmsg.ACLResourceTypeCluster:         kerr.ClusterAuthorizationFailed,
	kmsg.ACLResourceTypeTransactionalId: kerr.TransactionalIDAuthorizationFailed,
}

// Denied returns the error for a right that is known to be missing.
func Denied(op kmsg.ACLOperation, of kmsg.ACLResourceType, name string) error {
	return about(denialCodes[of], op, of, name)
}

// about returns err, or a DeniedError if err denies a resource of that type and names no right yet.
func about(err error, op kmsg.ACLOperation, of kmsg.ACLResourceType, name string) error {
	if _, unsent := errors.AsType[unsentError](err); unsent {
		return err
	}

	// The error of a sharded request wraps nothing.
	cause := Simplify(err)
	if _, named := errors.AsType[*DeniedError](cause); named || !errors.Is(cause, denialCodes[of]) {
		return err
	}
	return &DeniedError{Operation: op, Type: of, Name: name, cause: cause}
}

// AboutTopic returns the result of a request that needs op on a topic: err, or a DeniedError in place
// of a topic's denial.
func AboutTopic(err error, op kmsg.ACLOperation, topic string) error {
	return about(err, op, kmsg.ACLResourceTypeTopic, topic)
}

// AboutGroup is AboutTopic for a group.
func AboutGroup(err error, op kmsg.ACLOperation, group string) error {
	return about(err, op, kmsg.ACLResourceTypeGroup, group)
}

// AboutCluster is AboutTopic for the cluster.
func AboutCluster(err error, op kmsg.ACLOperation) error {
	return about(err, op, kmsg.ACLResourceTypeCluster, "")
}

// Denials returns the DeniedErrors in err, which may join several errors.
func Denials(err error) (list []*DeniedError) {
	switch e := err.(type) {
	case *DeniedError:
		return []*DeniedError{e}
	case interface{ Unwrap() error }:
		return Denials(e.Unwrap())
	case interface{ Unwrap() []error }:
		for _, inner := range e.Unwrap() {
			list = append(list, Denials(inner)...)
		}
	}
	return list
}

// nameDenials names op on its key in each result that denies one of the types, and returns rs.
func nameDenials[V any](rs Results[string, V], op kmsg.ACLOperation, types ...kmsg.ACLResourceType) Results[string, V] {
	for name, r := range rs {
		for _, of := range types {
			r.Err = about(r.Err, op, of, name)
		}
		rs[name] = r
	}
	return rs
}

// NameDenials completes the results of a request that needs op on the partitions' topics, and
// returns rs.
func NameDenials[V any](rs Results[TopicPartition, V], op kmsg.ACLOperation) Results[TopicPartition, V] {
	for at, r := range rs {
		r.Err = AboutTopic(r.Err, op, at.Topic)
		rs[at] = r
	}
	return rs
}

// nameGroupDenials is NameDenials for a change to a group's offsets, which needs op on the group and
// READ on the topics.
func nameGroupDenials(rs Results[TopicPartition, struct{}], op kmsg.ACLOperation, group string) Results[TopicPartition, struct{}] {
	for at, r := range rs {
		r.Err = AboutGroup(r.Err, op, group)
		rs[at] = r
	}
	return NameDenials(rs, kmsg.ACLOperationRead)
}

// AskAboutTopics is AskInPages for requests that need op on topics. Some of kadm's reading requests
// fail as a whole if one of their topics is denied, without saying which. Such a page is halved until
// that topic is alone.
func AskAboutTopics[V any](ctx context.Context, p Paging, op kmsg.ACLOperation, topics []string,
	ask func(ctx context.Context, page []string) (Results[string, V], error),
) Results[string, V] {
	var isolate func(context.Context, []string) (Results[string, V], error)
	isolate = func(ctx context.Context, page []string) (Results[string, V], error) {
		got, err := ask(ctx, page)
		if _, whole := errors.AsType[*kadm.AuthError](err); !whole || !errors.Is(err, kerr.TopicAuthorizationFailed) {
			return got, err
		}
		if len(page) == 1 {
			return Results[string, V]{page[0]: {Err: err}}, nil
		}

		all, failure := make(Results[string, V], len(page)), error(nil)
		for half := range slices.Chunk(page, (len(page)+1)/2) {
			got, err := isolate(ctx, half)
			maps.Copy(all, got)
			failure = cmp.Or(failure, err)
		}
		return all, failure
	}
	return nameDenials(AskInPages(ctx, p, topics, NameBytes, isolate), op, kmsg.ACLResourceTypeTopic)
}
