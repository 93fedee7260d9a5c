// A minimal S3 store that delays every request, and can be taken down.
//
// A real store runs on other machines, so this one uses as little of the nodes' CPUs and disk as possible: it keeps the
// objects in memory, and verifies neither signatures nor checksums. It serves PutObject, GetObject with a range,
// ListObjectsV2 and DeleteObjects for a single bucket.
//
// The store begins to listen on the line "up" of its standard input, and closes its port and all connections on "down".
// It repeats each line when that is done, and exits when the input ends.
package main

import (
	"bufio"
	"encoding/xml"
	"flag"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"
)

// Floe never overwrites an object, so one tag is enough.
const etag = `"1"`

var (
	address = flag.String("address", "", "the address on the loopback interface")
	delay   = flag.Duration("delay", 0, "the time that is added to every request")

	started = time.Now().UTC()
	// The contents by key.
	objects sync.Map
)

type object struct {
	Key          string
	Size         int
	LastModified time.Time
}

type folder struct{ Prefix string }

type ListBucketResult struct {
	Contents       []object
	CommonPrefixes []folder
}

type DeleteResult struct{ Deleted []struct{ Key string } }

type Error struct{ Code string }

func main() {
	flag.Parse()
	routes := http.NewServeMux()
	routes.HandleFunc("PUT /{bucket}/{key...}", put)
	routes.HandleFunc("GET /{bucket}/{key...}", get)
	routes.HandleFunc("GET /{bucket}", list)
	routes.HandleFunc("POST /{bucket}", remove)
	delayed := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		time.Sleep(*delay)
		routes.ServeHTTP(w, r)
	})
	server := &http.Server{}
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); fmt.Println(lines.Text()) {
		server.Close()
		if lines.Text() == "up" {
			listener, err := net.Listen("tcp", *address)
			if err != nil {
				log.Fatal(err)
			}
			server = &http.Server{Handler: delayed}
			go server.Serve(listener)
		}
	}
}

func respond(w http.ResponseWriter, status int, document any) {
	w.WriteHeader(status)
	xml.NewEncoder(w).Encode(document)
}

func put(w http.ResponseWriter, r *http.Request) {
	content := make([]byte, max(r.ContentLength, 0))
	if _, err := io.ReadFull(r.Body, content); err != nil || r.ContentLength < 0 {
		respond(w, http.StatusBadRequest, Error{"IncompleteBody"})
		return
	}
	objects.Store(r.PathValue("key"), content)
	w.Header().Set("ETag", etag)
}

func get(w http.ResponseWriter, r *http.Request) {
	found, exists := objects.Load(r.PathValue("key"))
	if !exists {
		respond(w, http.StatusNotFound, Error{"NoSuchKey"})
		return
	}
	content, status := found.([]byte), http.StatusOK
	if asked := r.Header.Get("Range"); asked != "" {
		var first, last int
		_, err := fmt.Sscanf(asked, "bytes=%d-%d", &first, &last)
		if last = min(last, len(content)-1); err != nil || first < 0 || first > last {
			respond(w, http.StatusRequestedRangeNotSatisfiable, Error{"InvalidRange"})
			return
		}
		w.Header().Set("Content-Range", fmt.Sprintf("bytes %d-%d/%d", first, last, len(content)))
		content, status = content[first:last+1], http.StatusPartialContent
	}
	w.Header().Set("ETag", etag)
	w.Header().Set("Last-Modified", started.Format(http.TimeFormat))
	w.Header().Set("Content-Length", strconv.Itoa(len(content)))
	w.WriteHeader(status)
	w.Write(content)
}

// list returns one unsorted page, and assumes the delimiter "/".
func list(w http.ResponseWriter, r *http.Request) {
	var result ListBucketResult
	prefix, seen := r.URL.Query().Get("prefix"), map[string]bool{}
	for key, content := range objects.Range {
		rest, matches := strings.CutPrefix(key.(string), prefix)
		name, _, isFolder := strings.Cut(rest, "/")
		if matches && !isFolder {
			result.Contents = append(result.Contents, object{key.(string), len(content.([]byte)), started})
		} else if matches && !seen[name] {
			seen[name] = true
			result.CommonPrefixes = append(result.CommonPrefixes, folder{prefix + name + "/"})
		}
	}
	respond(w, http.StatusOK, result)
}

func remove(w http.ResponseWriter, r *http.Request) {
	var request struct{ Object []struct{ Key string } }
	if xml.NewDecoder(r.Body).Decode(&request) != nil {
		respond(w, http.StatusBadRequest, Error{"MalformedXML"})
		return
	}
	for _, one := range request.Object {
		objects.Delete(one.Key)
	}
	respond(w, http.StatusOK, DeleteResult{request.Object})
}
