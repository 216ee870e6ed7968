package keycloak

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"time"
)

// object is a JSON object.
type object = map[string]any

var client = &http.Client{Timeout: timeout}

// AddGroup creates a group.
func (s *Server) AddGroup(name string) {
	s.t.Helper()
	s.admin(http.MethodPost, "/groups", object{"name": name}, nil)
}

// AddUser creates a user with Password, as a member of existing groups.
func (s *Server) AddUser(name string, groups ...string) {
	s.t.Helper()
	s.admin(http.MethodPost, "/users", object{
		"username": name, "enabled": true, "groups": groups,
		"credentials": []object{{"type": "password", "value": Password}},
	}, nil)
}

// LeaveGroup removes a user from a group.
func (s *Server) LeaveGroup(user, group string) {
	s.t.Helper()
	groupID := s.find("/groups?exact=true&search=" + url.QueryEscape(group))
	s.admin(http.MethodDelete, s.userPath(user)+"/groups/"+groupID, nil, nil)
}

// EndSessions ends a user's sessions, so that the server rejects their refresh tokens.
func (s *Server) EndSessions(user string) {
	s.t.Helper()
	s.admin(http.MethodPost, s.userPath(user)+"/logout", nil, nil)
}

// SetTokenLifetime sets the lifetime, in whole seconds, of a client's new access and ID tokens. It
// is an hour at first.
func (s *Server) SetTokenLifetime(clientID string, lifetime time.Duration) {
	s.t.Helper()
	attributes := object{"access.token.lifespan": fmt.Sprint(int(lifetime.Seconds()))}
	s.admin(http.MethodPut, "/clients/"+clientID, object{"attributes": attributes}, nil)
}

// RotateKey replaces the signing key. The old key is no longer published.
func (s *Server) RotateKey() {
	s.t.Helper()
	s.admin(http.MethodPut, "/components/signing-key", object{
		"name": "signing-key", "providerId": "rsa", "providerType": "org.keycloak.keys.KeyProvider",
		"config": object{"privateKey": []string{s.newKey()}, "certificate": []string{}},
	}, nil)
	s.logInAdmin() // the old key has signed the admin's token
}

// AccessToken returns a new access token of a user, from ProgramClient.
func (s *Server) AccessToken(user string) string {
	s.t.Helper()
	return s.requestToken(ProgramClient, user)
}

func (s *Server) logInAdmin() {
	s.t.Helper()
	s.adminToken = s.requestToken("admin-cli", adminUser)
}

func (s *Server) requestToken(clientID, user string) string {
	s.t.Helper()
	form := url.Values{"grant_type": {"password"}, "client_id": {clientID}, "username": {user}, "password": {Password}}
	response, err := client.PostForm(s.direct.String()+realmPath+"/protocol/openid-connect/token", form)
	s.check(err)

	var tokens struct {
		AccessToken string `json:"access_token"`
	}
	s.check(decode(response, &tokens))
	return tokens.AccessToken
}

func (s *Server) userPath(name string) string {
	s.t.Helper()
	return "/users/" + s.find("/users?exact=true&username="+url.QueryEscape(name))
}

// find returns the ID of the only result of a search.
func (s *Server) find(path string) string {
	s.t.Helper()
	var found []struct{ ID string }
	s.admin(http.MethodGet, path, nil, &found)
	if len(found) != 1 {
		s.t.Fatalf("Keycloak: %s has %d results, want 1", path, len(found))
	}
	return found[0].ID
}

// admin calls the realm's admin API, and decodes the response into result, unless result is nil.
func (s *Server) admin(method, path string, body object, result any) {
	s.t.Helper()
	var encoded bytes.Buffer
	if body != nil {
		s.check(json.NewEncoder(&encoded).Encode(body))
	}
	request, err := http.NewRequestWithContext(s.t.Context(), method, s.direct.String()+"/admin"+realmPath+path, &encoded)
	s.check(err)
	request.Header.Set("Authorization", "Bearer "+s.adminToken)
	request.Header.Set("Content-Type", "application/json")

	response, err := client.Do(request)
	s.check(err)
	s.check(decode(response, result))
}

// decode reads and closes a response, which must be a success.
func decode(response *http.Response, result any) error {
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	switch {
	case err != nil:
		return err
	case response.StatusCode >= http.StatusMultipleChoices:
		return fmt.Errorf("%s %s: %s: %s", response.Request.Method, response.Request.URL.Path, response.Status, body)
	case result == nil:
		return nil
	}
	return json.Unmarshal(body, result)
}
