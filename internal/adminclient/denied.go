package adminclient

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
)

// deniedError adds the name of its resource to a denial, whose code has only the resource's type. A
// command with several topics or groups needs that name for its advice.
type deniedError struct {
	error
	code *kerr.Error
	name string
}

func (e deniedError) Unwrap() error { return e.error }

// nameDenied returns err, with the name added if it has that code.
func nameDenied(err error, code *kerr.Error, name string) error {
	if _, unsent := errors.AsType[unsentError](err); unsent || !errors.Is(err, code) {
		return err
	}

	// A later Simplify would drop whatever wraps the error of a sharded request.
	return deniedError{error: Simplify(err), code: code, name: name}
}

// AboutTopic returns err, the result for one topic. DeniedNames then finds the topic if it is denied.
func AboutTopic(topic string, err error) error {
	return nameDenied(err, kerr.TopicAuthorizationFailed, topic)
}

// DeniedNames returns the sorted names of the resources that err is known to deny with a code.
func DeniedNames(err error, code *kerr.Error) (names []string) {
	switch e := err.(type) {
	case deniedError:
		if e.code == code {
			names = []string{e.name}
		}
	case interface{ Unwrap() error }:
		names = DeniedNames(e.Unwrap(), code)
	case interface{ Unwrap() []error }:
		for _, inner := range e.Unwrap() {
			names = append(names, DeniedNames(inner, code)...)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// nameDenials adds its key to each result that has one of the codes, and returns rs.
func nameDenials[V any](rs Results[string, V], codes ...*kerr.Error) Results[string, V] {
	for name, r := range rs {
		for _, code := range codes {
			r.Err = nameDenied(r.Err, code, name)
		}
		rs[name] = r
	}
	return rs
}

// AskAboutTopics is AskInPages for topics. Some of kadm's reading requests fail as a whole if one of
// their topics is denied, without saying which. Such a page is halved until that topic is alone.
func AskAboutTopics[V any](ctx context.Context, p Paging, topics []string,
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
	return nameDenials(AskInPages(ctx, p, topics, NameBytes, isolate), kerr.TopicAuthorizationFailed)
}
