// Writes and reads orders with franz-go and its package sr. tests/schemas/clients.py describes the arguments.
//
// The package sr has only the REST client and the wire format. Like an application, this program sends schemas as text,
// and decodes with the text that the registry returns.
package main

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"log"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/bufbuild/protocompile"
	"github.com/hamba/avro/v2"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sr"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/dynamicpb"
)

type order struct {
	OrderID  int64 `avro:"order_id" json:"order_id"`
	Customer struct {
		Name string `avro:"name" json:"name"`
		City string `avro:"city" json:"city"`
	} `avro:"customer" json:"customer"`
	Items  []string       `avro:"items" json:"items"`
	Counts map[string]int `avro:"counts" json:"counts"`
	Status string         `avro:"status" json:"status"`
	Note   *string        `avro:"note" json:"note"`
}

// A file of the directory shop, and the name under which the next file imports it.
type source struct{ file, name string }

var formats = map[string]struct {
	schemaType sr.SchemaType
	sources    []source
	indexes    []int
}{
	"avro":     {sr.TypeAvro, []source{{"customer.avsc", "shop.Customer"}, {"order.avsc", ""}}, nil},
	"json":     {sr.TypeJSON, []source{{"customer.json", "customer.json"}, {"order.json", ""}}, nil},
	"protobuf": {sr.TypeProtobuf, []source{{"place.proto", "shop/place.proto"}, {"customer.proto", "shop/customer.proto"}, {"order.proto", ""}}, []int{1, 1}},
}

var (
	ctx      = context.Background()
	header   sr.ConfluentHeader
	registry *sr.Client
)

func check(err error) {
	if err != nil {
		log.Panic(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

// Calls visit for everything that the schema imports, the deepest import first.
func visitImports(schema sr.Schema, visit func(name, text string)) {
	for _, reference := range schema.References {
		imported := must(registry.SchemaByVersion(ctx, reference.Subject, reference.Version)).Schema
		visitImports(imported, visit)
		visit(reference.Name, imported.Schema)
	}
}

func avroSchema(schema sr.Schema) avro.Schema {
	var names avro.SchemaCache
	visitImports(schema, func(_, text string) { must(avro.ParseWithCache(text, "", &names)) })
	return must(avro.ParseWithCache(schema.Schema, "", &names))
}

func newMessage(schema sr.Schema, indexes []int) proto.Message {
	texts := map[string]string{"main.proto": schema.Schema}
	visitImports(schema, func(name, text string) { texts[name] = text })
	resolver := protocompile.SourceResolver{Accessor: protocompile.SourceAccessorFromMap(texts)}
	compiler := protocompile.Compiler{Resolver: protocompile.WithStandardImports(&resolver)}
	messages := must(compiler.Compile(ctx, "main.proto"))[0].Messages()
	var descriptor protoreflect.MessageDescriptor
	for _, index := range indexes {
		descriptor = messages.Get(index)
		messages = descriptor.Messages()
	}
	return dynamicpb.NewMessage(descriptor)
}

func encode(schema sr.Schema, indexes []int, document []byte) []byte {
	switch schema.Type {
	case sr.TypeAvro:
		var value order
		check(json.Unmarshal(document, &value))
		return must(avro.Marshal(avroSchema(schema), value))
	case sr.TypeProtobuf:
		message := newMessage(schema, indexes)
		check(protojson.Unmarshal(document, message))
		return must(proto.Marshal(message))
	}
	return document
}

func decode(value []byte) []byte {
	id, payload, err := header.DecodeID(value)
	check(err)
	switch schema := must(registry.SchemaByID(ctx, id)); schema.Type {
	case sr.TypeAvro:
		value := order{Items: []string{}, Counts: map[string]int{}}
		check(avro.Unmarshal(avroSchema(schema), payload, &value))
		return must(json.Marshal(value))
	case sr.TypeProtobuf:
		indexes, payload, err := header.DecodeIndex(payload, 0)
		check(err)
		message := newMessage(schema, indexes)
		check(proto.Unmarshal(payload, message))
		return must(protojson.MarshalOptions{UseProtoNames: true, EmitDefaultValues: true}.Marshal(message))
	}
	return payload
}

func write(kafka *kgo.Client, shop, formatName, topic string) {
	format := formats[formatName]
	var created sr.SubjectSchema
	var references []sr.SchemaReference
	for _, source := range format.sources {
		subject := source.name
		if subject == "" {
			subject = topic + "-value"
		}
		text := string(must(os.ReadFile(filepath.Join(shop, source.file))))
		created = must(registry.CreateSchema(ctx, subject, sr.Schema{Schema: text, Type: format.schemaType, References: references}))
		references = []sr.SchemaReference{{Name: source.name, Subject: created.Subject, Version: created.Version}}
	}
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		value := append(must(header.AppendEncode(nil, created.ID, format.indexes)), encode(created.Schema, format.indexes, lines.Bytes())...)
		check(kafka.ProduceSync(ctx, &kgo.Record{Topic: topic, Value: value}).FirstErr())
	}
}

func read(kafka *kgo.Client, topic string, count int) {
	kafka.AddConsumeTopics(topic)
	for count > 0 {
		fetches := kafka.PollRecords(ctx, count)
		check(fetches.Err())
		for _, record := range fetches.Records() {
			fmt.Printf("%s\n", decode(record.Value))
			count--
		}
	}
}

func main() {
	bootstrap, url, shop, action, format, topic := os.Args[1], os.Args[2], os.Args[3], os.Args[4], os.Args[5], os.Args[6]
	registry = must(sr.NewClient(sr.URLs(url)))
	kafka := must(kgo.NewClient(kgo.SeedBrokers(strings.Split(bootstrap, ",")...)))
	defer kafka.Close()
	if action == "write" {
		write(kafka, shop, format, topic)
	} else {
		read(kafka, topic, must(strconv.Atoi(os.Args[7])))
	}
}
