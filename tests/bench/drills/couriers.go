// Simulates thousands of Kafka producers that each keep one connection, and reconnect when it fails.
//
// The arguments are the bodies of Produce v3 requests in hexadecimal. The program prints its counters for each line of
// its standard input, and exits when that input ends.
package main

import (
	"bufio"
	"crypto/hmac"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"encoding/binary"
	"encoding/hex"
	"flag"
	"fmt"
	"io"
	"log"
	"math/rand"
	"net"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

const (
	produceKey, handshakeKey, authenticateKey = 0, 17, 36
	// The defaults of the Java client.
	backoffMin, backoffMax         = 50 * time.Millisecond, time.Second
	connectTimeout, requestTimeout = 10 * time.Second, 30 * time.Second
)

var (
	address  = flag.String("address", "", "the node's Kafka port on the loopback interface")
	count    = flag.Int("count", 1, "the number of couriers")
	interval = flag.Duration("interval", time.Second, "the mean pause between a courier's records")
	ca       = flag.String("ca", "", "a CA file, which enables TLS and SCRAM-SHA-256")
	user     = flag.String("user", "", "the SCRAM user")
	password = flag.String("password", "", "the SCRAM password")

	// A courier counts as served from the first acknowledgement on its current connection.
	served, acknowledged, connects atomic.Int64

	tlsConfig *tls.Config
	hashOnce  sync.Once
	clientKey []byte
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func main() {
	flag.Parse()
	if *ca != "" {
		tlsConfig = &tls.Config{RootCAs: x509.NewCertPool(), ServerName: "127.0.0.1"}
		tlsConfig.CurvePreferences = []tls.CurveID{tls.X25519}
		tlsConfig.RootCAs.AppendCertsFromPEM(must(os.ReadFile(*ca)))
	}
	for number := 0; number < *count; number++ {
		go courier(number, must(hex.DecodeString(flag.Arg(number%flag.NArg()))))
	}
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		fmt.Println(served.Load(), acknowledged.Load(), connects.Load())
	}
}

func pause(mean time.Duration) {
	time.Sleep(mean/2 + time.Duration(rand.Int63n(int64(mean))))
}

func courier(number int, body []byte) {
	// With one source address, the kernel's search for a free port would take most of the CPU time.
	source := &net.TCPAddr{IP: net.IPv4(127, 0, 1, byte(1+number%200))}
	dialer := net.Dialer{Timeout: connectTimeout, LocalAddr: source, KeepAlive: -1}
	for backoff := backoffMin; ; pause(backoff) {
		if link, err := dialer.Dial("tcp", *address); err == nil && session(link, body) {
			backoff = backoffMin
		} else if backoff *= 2; backoff > backoffMax {
			backoff = backoffMax
		}
	}
}

// session produces until the connection fails.
func session(link net.Conn, body []byte) (wasServed bool) {
	defer link.Close()
	connects.Add(1)
	if tlsConfig != nil {
		if link = tls.Client(link, tlsConfig); !authenticate(link) {
			return false
		}
	}
	for ; ; pause(*interval) {
		response := call(link, produceKey, 3, body)
		if response == nil {
			return wasServed
		}
		// The offset, the append time and the throttle time follow the error code.
		if binary.BigEndian.Uint16(response[len(response)-22:]) != 0 {
			continue
		}
		acknowledged.Add(1)
		if !wasServed {
			wasServed = true
			served.Add(1)
			defer served.Add(-1)
		}
	}
}

func sized(data []byte) []byte {
	return append(binary.BigEndian.AppendUint32(nil, uint32(len(data))), data...)
}

// call returns the body of the response, or nil if the connection has failed.
func call(link net.Conn, key, version byte, body []byte) []byte {
	if link.SetDeadline(time.Now().Add(requestTimeout)) != nil {
		return nil
	}
	if _, err := link.Write(sized(append([]byte{0, key, 0, version, 0, 0, 0, 0, 0, 0}, body...))); err != nil {
		return nil
	}
	frame := make([]byte, 256)
	read, err := io.ReadAtLeast(link, frame, 4)
	if err != nil {
		return nil
	}
	rest := make([]byte, 4+int(binary.BigEndian.Uint32(frame))-read)
	if _, err := io.ReadFull(link, rest); err != nil {
		return nil
	}
	return append(frame[:read], rest...)[8:]
}

// exchange returns the node's SASL message, or nothing if the step has failed.
func exchange(link net.Conn, message string) string {
	response := call(link, authenticateKey, 0, sized([]byte(message)))
	if response == nil || binary.BigEndian.Uint16(response) != 0 {
		return ""
	}
	return string(response[8:])
}

func authenticate(link net.Conn) bool {
	if call(link, handshakeKey, 1, []byte("\x00\x0dSCRAM-SHA-256")) == nil {
		return false
	}
	first := fmt.Sprintf("n=%s,r=%016x%016x", *user, rand.Uint64(), rand.Uint64())
	challenge := exchange(link, "n,,"+first)
	fields := strings.Split(challenge, ",")
	if len(fields) < 3 {
		return false
	}
	hashOnce.Do(func() {
		salt, iterations := must(base64.StdEncoding.DecodeString(fields[1][2:])), must(strconv.Atoi(fields[2][2:]))
		block, salted := append(salt, 0, 0, 0, 1), make([]byte, sha256.Size)
		for ; iterations > 0; iterations-- {
			block = sign([]byte(*password), block)
			xorInto(salted, block)
		}
		clientKey = sign(salted, []byte("Client Key"))
	})
	final, storedKey := "c=biws,"+fields[0], sha256.Sum256(clientKey)
	proof := sign(storedKey[:], []byte(first+","+challenge+","+final))
	xorInto(proof, clientKey)
	return exchange(link, final+",p="+base64.StdEncoding.EncodeToString(proof)) != ""
}

func sign(key, message []byte) []byte {
	mac := hmac.New(sha256.New, key)
	mac.Write(message)
	return mac.Sum(nil)
}

func xorInto(target, other []byte) {
	for at := range target {
		target[at] ^= other[at]
	}
}
