package main

import (
	"maps"
	"slices"
	"strings"
)

// A scenario restricts a client's offer, so that success proves that the server supports the choice.
type scenario struct {
	version   string
	serverKey string
	// clientKey is empty if the server demands no certificate.
	clientKey string
	// suite and group are IANA names, or empty for the client's defaults.
	suite string
	group string
	// resume makes a second connection, which must resume the session of the first.
	resume bool
	// keyUpdate changes the keys of both directions before the request.
	keyUpdate bool
}

const mlKEM = "X25519MLKEM768"

var keyTypes = []string{"RSA", "P-256", "P-384", "P-521", "Ed25519"}

var suites13 = []string{"TLS_AES_128_GCM_SHA256", "TLS_AES_256_GCM_SHA384", "TLS_CHACHA20_POLY1305_SHA256"}

// suites12 maps IANA's names to OpenSSL's.
var suites12 = map[string]string{
	"TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256":       "ECDHE-ECDSA-AES128-GCM-SHA256",
	"TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384":       "ECDHE-ECDSA-AES256-GCM-SHA384",
	"TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256": "ECDHE-ECDSA-CHACHA20-POLY1305",
	"TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256":         "ECDHE-RSA-AES128-GCM-SHA256",
	"TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384":         "ECDHE-RSA-AES256-GCM-SHA384",
	"TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256":   "ECDHE-RSA-CHACHA20-POLY1305",
}

// groups maps IANA's names to OpenSSL's.
var groups = map[string]string{"x25519": "X25519", "secp256r1": "P-256", "secp384r1": "P-384", mlKEM: mlKEM}

func scenarios() []scenario {
	var all []scenario
	for _, version := range []string{"1.2", "1.3"} {
		for _, server := range keyTypes {
			for _, client := range keyTypes {
				all = append(all, scenario{version: version, serverKey: server, clientKey: client})
			}
		}
		for _, group := range slices.Sorted(maps.Keys(groups)) {
			if group != mlKEM || version == "1.3" {
				all = append(all, scenario{version: version, serverKey: "RSA", clientKey: "RSA", group: group})
			}
		}
		// A server that verifies client certificates resumes no sessions.
		all = append(all, scenario{version: version, serverKey: "RSA", resume: true})
	}
	for _, suite := range slices.Sorted(maps.Keys(suites12)) {
		key := "RSA"
		if strings.Contains(suite, "ECDSA") {
			key = "P-256"
		}
		all = append(all, scenario{version: "1.2", serverKey: key, clientKey: key, suite: suite})
	}
	for _, suite := range suites13 {
		for _, update := range []bool{false, true} {
			all = append(all, scenario{version: "1.3", serverKey: "RSA", clientKey: "RSA", suite: suite, keyUpdate: update})
		}
	}
	return all
}
