# Writes the scenarios' keys and certificates into the current directory.
# `support` cannot make them, because its library refuses short RSA keys and writes every key as PKCS #8.

P256="ec -pkeyopt ec_paramgen_curve:P-256"

# authority NAME KEY-TYPE
authority() {
    openssl req -x509 -nodes -days 30 -subj "/CN=$1" -newkey $2 -keyout "$1.key" -out "$1.crt"
}

# certificate NAME KEY-TYPE AUTHORITY [USAGES]
certificate() {
    openssl req -x509 -nodes -days 30 -subj "/CN=$1" -newkey $2 -keyout "$1.key" -out "$1.crt" \
        -CA "$3.crt" -CAkey "$3.key" -addext basicConstraints=CA:FALSE -addext subjectAltName=IP:127.0.0.1 \
        -addext "extendedKeyUsage=${4:-serverAuth,clientAuth}"
}

authority ca rsa:2048
authority other-ca "$P256"
authority short-ca rsa:1024
certificate server rsa:2048 ca serverAuth
certificate peer "$P256" ca
certificate root "$P256" ca clientAuth
certificate short rsa:1024 ca
certificate of-other-ca "$P256" other-ca
certificate of-short-ca "$P256" short-ca
openssl ecparam -genkey -noout -name secp521r1 -out p521.key
: >empty.crt
