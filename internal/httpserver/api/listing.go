package api

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"strings"
)

// listLimitMax limits a page of topics or consumer groups. It lets the console read all of them at
// once, which it must do to sort them by a rate.
const listLimitMax = 20_000

// orders has the values by which a list can be sorted, apart from the name. Nil means unknown.
type orders[T any] map[string]func(T) *int64

// listing is the parameters search, sort, offset and limit of a list of T.
type listing[T any] struct {
	page
	search string         // in lower case
	value  func(T) *int64 // nil for the order by name
}

func parseListing[T any](c *call, by orders[T]) (listing[T], error) {
	offset, offsetErr := c.intParam("offset", 0, 0, math.MaxInt32)
	limit, err := c.intParam("limit", limitDefault, 1, listLimitMax)
	sort := c.query.Get("sort")
	if c.query.Has("sort") && sort != "name" && by[sort] == nil {
		err = badRequest("invalid value %.100q for sort: must be %s or name", sort, strings.Join(slices.Sorted(maps.Keys(by)), ", "))
	}
	return listing[T]{page{int(offset), int(limit)}, strings.ToLower(c.query.Get("search")), by[sort]}, cmp.Or(offsetErr, err)
}

func (l listing[T]) matches(name string) bool {
	return strings.Contains(strings.ToLower(name), l.search)
}

// sortedPage returns the page of rows, which must be in the order of their names. The largest value
// comes first, and unknown ones come last.
func (l listing[T]) sortedPage(rows []T) []T {
	if l.value != nil {
		rank := func(row T) int64 { return *cmp.Or(l.value(row), new(int64(math.MinInt64))) }
		slices.SortStableFunc(rows, func(a, b T) int { return cmp.Compare(rank(b), rank(a)) })
	}
	return paged(l.page, rows)
}
