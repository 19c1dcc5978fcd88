module kelson.dev/interop/tls-clients

go 1.26.0
