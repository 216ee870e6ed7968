package dialogue

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"strings"
)

// PropertiesFile holds the client's security properties, with librdkafka's names. It may be "".
var PropertiesFile = os.Getenv("CLIENT_PROPERTIES")

// Security says how a client connects. The zero value is plaintext without a login.
type Security struct {
	TLS            *tls.Config
	Mechanism      string
	User, Password string
	Token          string // for OAUTHBEARER
}

// LoadSecurity reads PropertiesFile, and fetches a token if it asks for one.
func LoadSecurity() (s Security, err error) {
	if PropertiesFile == "" {
		return s, nil
	}
	lines, err := Values(PropertiesFile)
	if err != nil {
		return s, err
	}
	p := make(map[string]string)
	for _, line := range lines {
		name, value, _ := strings.Cut(line, "=")
		p[name] = value
	}
	s = Security{TLS: &tls.Config{RootCAs: x509.NewCertPool()}, Mechanism: p["sasl.mechanism"], User: p["sasl.username"], Password: p["sasl.password"]}
	ca, err := os.ReadFile(p["ssl.ca.location"])
	if err != nil {
		return s, err
	}
	s.TLS.RootCAs.AppendCertsFromPEM(ca)
	if file := p["ssl.certificate.location"]; file != "" {
		s.TLS.Certificates = make([]tls.Certificate, 1)
		s.TLS.Certificates[0], err = tls.LoadX509KeyPair(file, p["ssl.key.location"])
	}
	if url := p["sasl.oauthbearer.token.endpoint.url"]; url != "" {
		s.Token, err = fetchToken(url, p["sasl.oauthbearer.client.id"], p["sasl.oauthbearer.client.secret"])
	}
	return s, err
}

func fetchToken(url, client, secret string) (string, error) {
	req, err := http.NewRequest(http.MethodPost, url, strings.NewReader("grant_type=client_credentials"))
	if err != nil {
		return "", err
	}
	req.SetBasicAuth(client, secret)
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return "", fmt.Errorf("fetch token: %w", err)
	}
	defer resp.Body.Close()
	var fields map[string]string
	err = json.NewDecoder(resp.Body).Decode(&fields)
	return fields["access_token"], err
}
