package main

import (
	"github.com/IBM/sarama"
	"github.com/xdg-go/scram"

	"github.com/oncemq/oncemq/test/conformance/go/dialogue"
)

// security is set at the start of main.
var security dialogue.Security

// newConfig returns the library's defaults with the newest protocol and the security settings.
func newConfig() *sarama.Config {
	cfg := sarama.NewConfig()
	cfg.Version = sarama.MaxVersion
	cfg.Net.TLS.Enable, cfg.Net.TLS.Config = security.TLS != nil, security.TLS
	if security.Mechanism == "" {
		return cfg
	}
	sasl := &cfg.Net.SASL
	sasl.Enable, sasl.Mechanism = true, sarama.SASLMechanism(security.Mechanism)
	sasl.User, sasl.Password, sasl.TokenProvider = security.User, security.Password, staticToken(security.Token)
	sasl.SCRAMClientGeneratorFunc = func() sarama.SCRAMClient { return new(scramClient) }
	return cfg
}

type staticToken string

func (t staticToken) Token() (*sarama.AccessToken, error) {
	return &sarama.AccessToken{Token: string(t)}, nil
}

// scramClient adapts xdg-go/scram, the library that sarama's documentation suggests.
type scramClient struct{ *scram.ClientConversation }

func (c *scramClient) Begin(user, password, authorizationID string) error {
	hash := scram.SHA256
	if security.Mechanism == sarama.SASLTypeSCRAMSHA512 {
		hash = scram.SHA512
	}
	client, err := hash.NewClient(user, password, authorizationID)
	if err == nil {
		c.ClientConversation = client.NewConversation()
	}
	return err
}
