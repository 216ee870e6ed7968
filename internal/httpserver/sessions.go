package httpserver

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"maps"
	"sync"
	"time"

	"github.com/oncemq/oncemq/internal/base/sharedlimit"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/security"
	"github.com/oncemq/oncemq/internal/security/oauth"
)

// A console session exists only in the memory of its *home*, the node at which its user has logged in.
// The other nodes ask the home about each request. So a logout takes effect on all nodes at once, a
// login needs no majority, and neither a disk nor a backup has anything from which to forge a session.
// In return, a session ends when its home stops.

const (
	// sessionLifetime is the longest time between a login and the end of its session.
	sessionLifetime = 8 * time.Hour
	// sessionsMax limits the sessions of one home.
	sessionsMax = 4096
	// renewalPause is the time after a provider's failure in which a session does not ask it again.
	renewalPause = 2 * time.Second
)

// sessionKey is the hash of a cookie's random part.
type sessionKey [sha256.Size]byte

// sessionUser is who has logged in.
type sessionUser struct {
	Principal security.Principal `json:"principal"`
	Groups    security.Groups    `json:"groups"`
	// Account is the accountOf the local user that had the principal's name at the login, if any.
	Account [sha256.Size]byte `json:"account"`
}

// accountOf returns a hash that changes when a user is created, is deleted or gets another password.
// user may be nil.
func accountOf(user *metadata.User) [sha256.Size]byte {
	encoded, _ := json.Marshal(user) // a user always encodes, because snapshots hold it
	return sha256.Sum256(encoded)
}

// sessionState is what a home says about a session.
type sessionState string

const (
	sessionValid sessionState = "valid"
	// A session from single sign-on is renewing or suspended while its token has expired. It is
	// suspended if the provider was unavailable a moment ago.
	sessionRenewing  sessionState = "renewing"
	sessionSuspended sessionState = "suspended"
	sessionEnded     sessionState = "ended"
)

// sessionStatus is the result of a lookup.
type sessionStatus struct {
	State sessionState `json:"state"`
	User  sessionUser  `json:"user,omitzero"`
}

// renewal asks a provider about the user of a session again, and returns the groups and the expiry of
// the new token. It ends in a limited time, and is never called concurrently.
type renewal func(context.Context) (security.Groups, time.Time, error)

type session struct {
	sessionStatus
	end time.Time
	// renew is nil for a login with a password. It is due at renewAt.
	renew   renewal
	renewAt time.Time
}

// sessions are those whose home is this node. It is safe for concurrent use, and no method blocks.
type sessions struct {
	now func() time.Time

	mu    sync.Mutex
	byKey map[sessionKey]*session
}

func newSessions(now func() time.Time) *sessions {
	return &sessions{now: now, byKey: make(map[sessionKey]*session)}
}

// add starts a session. renew may be nil.
func (s *sessions) add(key sessionKey, user sessionUser, renew renewal, renewAt time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()

	now := s.now()
	maps.DeleteFunc(s.byKey, func(_ sessionKey, other *session) bool { return !now.Before(other.end) })
	if len(s.byKey) >= sessionsMax {
		delete(s.byKey, s.victim())
	}

	s.byKey[key] = &session{sessionStatus: sessionStatus{sessionValid, user}, end: now.Add(sessionLifetime), renew: renew, renewAt: renewAt}
}

// victim returns the oldest session of the user that has the most.
func (s *sessions) victim() (oldest sessionKey) {
	var held sharedlimit.Ledger[security.Principal]
	for _, other := range s.byKey {
		held.Add(other.User.Principal, 1)
	}

	largest, _ := held.Largest()
	var end time.Time
	for key, other := range s.byKey {
		if other.User.Principal == largest && (end.IsZero() || other.end.Before(end)) {
			oldest, end = key, other.end
		}
	}
	return oldest
}

// lookUp returns the status of a session, and starts its renewal if that is due.
func (s *sessions) lookUp(key sessionKey) sessionStatus {
	s.mu.Lock()
	defer s.mu.Unlock()

	found, now := s.byKey[key], s.now()
	if found == nil || !now.Before(found.end) {
		delete(s.byKey, key)
		return sessionStatus{State: sessionEnded}
	}

	if found.renew != nil && found.State != sessionRenewing && !now.Before(found.renewAt) {
		found.State = sessionRenewing
		go s.renew(key, found)
	}
	return found.sessionStatus
}

// renew runs in the background, so that a slow provider holds none of the calls between nodes.
func (s *sessions) renew(key sessionKey, due *session) {
	groups, expiry, err := due.renew(context.Background())

	s.mu.Lock()
	defer s.mu.Unlock()

	switch {
	case errors.Is(err, oauth.ErrUnavailable):
		due.State = sessionSuspended
		due.renewAt = s.now().Add(renewalPause)
	case err != nil:
		delete(s.byKey, key)
	default:
		due.State = sessionValid
		due.User.Groups = groups
		due.renewAt = expiry
	}
}

// remove ends a session, and returns its status.
func (s *sessions) remove(key sessionKey) sessionStatus {
	s.mu.Lock()
	defer s.mu.Unlock()

	status := sessionStatus{State: sessionEnded}
	if found := s.byKey[key]; found != nil {
		status.User = found.User
	}
	delete(s.byKey, key)
	return status
}
