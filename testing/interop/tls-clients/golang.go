package main

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
)

// goClient makes gRPC calls with Go's standard library.
type goClient struct{}

func (goClient) supports(s scenario) bool {
	if s.version == "1.2" {
		// Go resumes TLS 1.2 only by ticket, and our server only by session ID.
		return !s.resume
	}
	return s.suite == "" && !s.keyUpdate
}

func (goClient) fetch(s scenario, address string) error {
	config, err := goConfig(s)
	if err != nil {
		return err
	}
	if s.resume {
		if _, _, err := call(config, address, rangePath, grpcRange); err != nil {
			return err
		}
	}
	body, resumed, err := call(config, address, rangePath, grpcRange)
	if err != nil {
		return err
	}
	if s.resume && !resumed {
		return errors.New("the session was not resumed")
	}
	return checkGRPC(body)
}

func putValues(s scenario, address string) error {
	config, err := goConfig(s)
	for i := 0; i < len(values) && err == nil; i++ {
		_, _, err = call(config, address, "/etcdserverpb.KV/Put", grpcMessage([]byte{'a' + byte(i)}, values[i]))
	}
	return err
}

// call makes one gRPC call on a new connection.
func call(config *tls.Config, address, path string, message []byte) (body []byte, resumed bool, err error) {
	client := http.Client{Timeout: patience, Transport: &http.Transport{TLSClientConfig: config, ForceAttemptHTTP2: true}}
	defer client.CloseIdleConnections()
	response, err := client.Post("https://"+address+path, "application/grpc", bytes.NewReader(message))
	if err != nil {
		return nil, false, err
	}
	defer response.Body.Close()
	body, err = io.ReadAll(response.Body)
	if err == nil && response.Trailer.Get("grpc-status") != "0" {
		err = fmt.Errorf("%s failed: %v %v", path, response.Header, response.Trailer)
	}
	return body, response.TLS.DidResume, err
}

func goConfig(s scenario) (*tls.Config, error) {
	version := map[string]uint16{"1.2": tls.VersionTLS12, "1.3": tls.VersionTLS13}[s.version]
	config := &tls.Config{MinVersion: version, MaxVersion: version, RootCAs: x509.NewCertPool()}
	config.ClientSessionCache = tls.NewLRUClientSessionCache(1)
	if s.group != "" {
		curves := map[string]tls.CurveID{
			"x25519": tls.X25519, "secp256r1": tls.CurveP256, "secp384r1": tls.CurveP384, mlKEM: tls.X25519MLKEM768,
		}
		config.CurvePreferences = []tls.CurveID{curves[s.group]}
	}
	for _, suite := range tls.CipherSuites() {
		if suite.Name == s.suite {
			config.CipherSuites = []uint16{suite.ID}
		}
	}
	if s.clientKey != "" {
		pair, err := tls.LoadX509KeyPair(s.clientKey+".crt", s.clientKey+".key")
		if err != nil {
			return nil, err
		}
		config.Certificates = []tls.Certificate{pair}
	}
	authority, err := os.ReadFile(s.serverKey + ".ca")
	config.RootCAs.AppendCertsFromPEM(authority)
	return config, err
}
