package collect

import (
	"fmt"

	"github.com/oncemq/oncemq/internal/mirror"
)

// Selection says which topics are checked, and which keep payments. The zero value selects all topics,
// and names no payment topic.
type Selection struct{ topics, excluded, payments mirror.Pattern }

// NewSelection compiles three texts for mirror.NewPattern, each of which may be empty.
func NewSelection(topics, excluded, payments string) (s Selection, err error) {
	if s.topics, err = mirror.NewPattern(topics); err != nil {
		return s, fmt.Errorf("invalid pattern for topics: %w", err)
	}
	if s.excluded, err = mirror.NewPattern(excluded); err != nil {
		return s, fmt.Errorf("invalid pattern for excluded topics: %w", err)
	}
	if s.payments, err = mirror.NewPattern(payments); err != nil {
		return s, fmt.Errorf("invalid pattern for payment topics: %w", err)
	}
	return s, nil
}

func (s Selection) keepsPayments(topic string) bool {
	return !s.payments.IsZero() && s.payments.Matches(topic)
}

func (s Selection) selects(topic string) bool {
	excluded := !s.excluded.IsZero() && s.excluded.Matches(topic)
	return !excluded && (s.topics.Matches(topic) || s.keepsPayments(topic))
}

// isComplete reports whether the selection can have no topic but those in names.
func (s Selection) isComplete(names []string) bool {
	return s.topics.ListsOnly(names) && (s.payments.IsZero() || s.payments.ListsOnly(names))
}

// unmatched returns an error for each item of a pattern that matches none of the names, because a
// misspelled name would otherwise pass every check.
func unmatched(p mirror.Pattern, names []string) (errs []error) {
	for _, item := range p.Unmatched(names) {
		errs = append(errs, fmt.Errorf("%.300q matches no topic that you may describe", item))
	}
	return errs
}
