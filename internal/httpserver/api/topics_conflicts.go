package api

import (
	"cmp"
	"context"
	"errors"
	"math"
	"net/http"
	"strconv"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/httpserver/recordio/render"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
	"github.com/oncemq/oncemq/internal/kafka/keylookup"
	"github.com/oncemq/oncemq/internal/kafka/recordjson"
	"github.com/oncemq/oncemq/internal/kafka/schemaregistry"
	"github.com/oncemq/oncemq/internal/recordclient/resend"
	"github.com/oncemq/oncemq/internal/security/acl"
)

const (
	// conflictPageBytes is lower than the broker's limit, because each Kafka client of the pool can
	// hold a page.
	conflictPageBytes = 128 << 10
	// resendBodyBytesMax admits an idempotency key in which every byte is escaped.
	resendBodyBytesMax = 8 << 10
)

func conflictRoutes() []route {
	return []route{
		{http.MethodGet, "/v1/topics/{topic}/conflicts", []string{"key", "from", "since", "limit"}, listConflicts},
		{http.MethodGet, "/v1/topics/{topic}/conflicts/{position}", []string{"raw_keys"}, getConflict},
		{http.MethodPost, "/v1/topics/{topic}/conflicts/{position}/resend", nil, resendConflict},
	}
}

func listConflicts(c *call) (any, error) {
	from, fromErr := c.intParam("from", 0, 0, math.MaxInt64)
	since, sinceErr := c.intParam("since", 0, 0, math.MaxInt64)
	limit, limitErr := c.intParam("limit", limitDefault, 1, adminapi.ConflictsMax)
	if err := cmp.Or(fromErr, sinceErr, limitErr); err != nil {
		return nil, err
	}
	key := []byte(c.query.Get("key"))
	if err := keylookup.CheckKey(key); err != nil && c.query.Has("key") {
		return nil, badRequest("invalid parameter key: %v", err)
	}

	page, err := c.admin().ConflictsOrYield(c.ctx, adminapi.ConflictsArguments{
		Topic: c.r.PathValue("topic"), Key: key, From: from, Since: since, Limit: int(limit), MaxBytes: conflictPageBytes,
	}, c.api.clients.turns.Contended)
	if err != nil {
		return nil, err
	}

	r := c.readingOfConflicts(page.Conflicts...)
	if len(key) > 0 {
		r.detail += " by idempotency key"
		c.auditSearch(r)
	} else {
		c.auditRead(r)
	}
	page.Incomplete = "" // the key lookup reports that
	return page, nil
}

// readingOfConflicts has the positions of conflicts, in order, in its detail. They are not offsets
// of the topic.
func (c *call) readingOfConflicts(conflicts ...adminapi.Conflict) *reading {
	r := newReading(c.r.PathValue("topic"), "conflicts")
	r.records = len(conflicts)
	if r.records > 0 {
		r.detail += " " + offsetSpan{first: conflicts[0].Position, last: conflicts[r.records-1].Position}.String()
	}
	return r
}

// wholeConflict is a conflict with the fields that a list leaves out.
type wholeConflict struct {
	adminapi.Conflict
	ResendKey    recordjson.Bytes `json:"resend_key"`
	DecodedKey   *render.Decoded  `json:"decoded_key,omitempty"`
	DecodedValue *render.Decoded  `json:"decoded_value,omitempty"`
}

func getConflict(c *call) (any, error) {
	schemas, err := c.schemas()
	if err != nil {
		return nil, err
	}
	position, err := c.awaitConflict()
	if err != nil {
		return nil, err
	}
	conflict, err := c.admin().Conflict(c.ctx, c.r.PathValue("topic"), position, c.api.clients.turns.Contended)
	if err != nil {
		return nil, conflictError(err)
	}
	c.auditRead(c.readingOfConflicts(conflict))

	whole := wholeConflict{Conflict: conflict}
	if conflict.Truncated { // it may lack a part of its value, or the header that names its schema
		return whole, nil
	}
	whole.ResendKey = resend.DefaultKey(&conflict)

	c.release() // others can use the Kafka client during a wait for the registry
	ctx, cancel := context.WithTimeout(c.ctx, render.RegistryWait)
	defer cancel()

	encoded := schemaregistry.NewRecord(c.r.PathValue("topic"), conflict.Key, conflict.Value, nil)
	for _, h := range conflict.Headers {
		encoded.ReadHeader(h.Name, h.Value)
	}
	whole.DecodedKey = render.Decode(ctx, schemas, encoded.Key, render.PageBytesMax)
	whole.DecodedValue = render.Decode(ctx, schemas, encoded.Value, render.PageBytesMax)
	return whole, nil
}

func resendConflict(c *call) (any, error) {
	topic := acl.Topic(c.r.PathValue("topic"))
	if err := c.authorize(kmsg.Fetch, acl.Read, topic); err != nil {
		return nil, err
	}
	if err := c.authorize(kmsg.Produce, acl.Write, topic); err != nil {
		return nil, err
	}

	// The body is required although its fields are not, because a form on another site cannot send it.
	var body struct {
		Key     *string `json:"idempotency_key"`
		TopicID string  `json:"topic_id"`
		Force   bool    `json:"force"`
	}
	if err := c.decode(&body, resendBodyBytesMax); err != nil {
		return nil, err
	}
	position, err := c.awaitConflict()
	if err != nil {
		return nil, err
	}

	request := resend.Request{Topic: topic.Name, TopicID: body.TopicID, Position: position, Force: body.Force}
	if body.Key != nil {
		request.Key = []byte(*body.Key)
	}
	sender := resend.Sender{Client: c.admin(), Fetch: c.fetchSpan, Yield: c.api.clients.turns.Contended, Now: c.api.cfg.Now}
	result, err := sender.Send(c.ctx, request)
	if err == nil { // the default idempotency key has that of the conflict in it
		c.auditRead(c.readingOfConflicts(adminapi.Conflict{Position: position}))
	}
	return result, conflictError(err)
}

// awaitConflict returns the position in the path, once there is memory for a whole conflict.
func (c *call) awaitConflict() (position int64, err error) {
	n, err := strconv.ParseUint(c.r.PathValue("position"), 10, 62)
	if err != nil {
		return 0, badRequest("the position must be a number of at least 0")
	}
	return int64(n), c.await(c.api.largeBodies, bodyCopies*adminapi.ConflictPageBytesMax)
}

// conflictError gives the errors of reading and resending a conflict their status.
func conflictError(err error) error {
	switch {
	case errors.Is(err, adminclient.ErrNoConflict):
		return newError(http.StatusNotFound, "DEAD_LETTER_NOT_FOUND", "%v", err)
	case errors.Is(err, resend.ErrInvalidKey):
		return badRequest("%v", err)
	case errors.Is(err, resend.ErrTruncated):
		return newError(http.StatusUnprocessableEntity, "DEAD_LETTER_TRUNCATED", "%v", err)
	case errors.Is(err, resend.ErrRejected):
		return newError(http.StatusConflict, "CONFLICT_REJECTED", "%v; set force if the topic has this record under no key", err)
	case errors.Is(err, resend.ErrMayBeResent):
		return newError(http.StatusConflict, "MAY_BE_RESENT", "%v, and set force if no match has this value", err)
	case errors.Is(err, resend.ErrAlreadyStored):
		return newError(http.StatusConflict, "ALREADY_STORED", "%v", err)
	}
	return recordError(lookupError(err))
}
