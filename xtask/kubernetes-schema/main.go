// Prints the lines of crates/k8s/src/schema.txt, by reflection over Kubernetes' Go types.
// crates/k8s/src/schema.rs describes the format. `cargo xtask kubernetes-schema` runs this program.
package main

import (
	"encoding/json"
	"fmt"
	"log"
	"maps"
	"path"
	"reflect"
	"slices"
	"strings"

	extensionsv1 "k8s.io/apiextensions-api/pkg/apis/apiextensions/v1"
	extensionsv1beta1 "k8s.io/apiextensions-api/pkg/apis/apiextensions/v1beta1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes/scheme"
	registrationv1 "k8s.io/kube-aggregator/pkg/apis/apiregistration/v1"
	registrationv1beta1 "k8s.io/kube-aggregator/pkg/apis/apiregistration/v1beta1"
)

// The types with their own MarshalJSON, and the decoder's rule for each.
var special = map[string]string{
	"Time":         "time",
	"MicroTime":    "microtime",
	"Duration":     "duration",
	"Quantity":     "quantity",
	"IntOrString":  "intorstring",
	"FieldsV1":     "json",
	"RawExtension": "json",
	"JSON":         "json",
}

// The types whose JSON is that of one of their fields.
var unions = []string{"JSONSchemaPropsOrArray", "JSONSchemaPropsOrBool", "JSONSchemaPropsOrStringArray"}

// The line of each message, by the message's name.
var messages = map[string]string{}

func main() {
	builder := runtime.NewSchemeBuilder(extensionsv1.AddToScheme, extensionsv1beta1.AddToScheme,
		registrationv1.AddToScheme, registrationv1beta1.AddToScheme)
	if err := builder.AddToScheme(scheme.Scheme); err != nil {
		log.Fatal(err)
	}
	var kinds []string
	for kind, goType := range scheme.Scheme.AllKnownTypes() {
		// Lists and options have no ObjectMeta, and are never stored.
		if _, isObject := goType.FieldByName("ObjectMeta"); isObject {
			kinds = append(kinds, fmt.Sprintf("kind %s %s %s", kind.GroupVersion(), kind.Kind, message(goType)))
		}
	}
	slices.Sort(kinds)
	fmt.Println(strings.Join(kinds, "\n"))
	for _, name := range slices.Sorted(maps.Keys(messages)) {
		fmt.Println(messages[name])
	}
}

// Records a struct and all structs below it, and returns its name.
func message(goType reflect.Type) string {
	name := packageOf(goType) + "." + goType.Name()
	if _, isKnown := messages[name]; isKnown {
		return name
	}
	messages[name] = "" // Ends the recursion of a type that contains itself.
	words := []string{"message", name}
	isUnion := slices.Contains(unions, goType.Name())
	if isUnion {
		words[0] = "union"
	} else if reflect.PointerTo(goType).Implements(reflect.TypeFor[json.Marshaler]()) {
		log.Fatalf("%s has its own MarshalJSON: add a rule for it here and in crates/k8s", name)
	}
	for field := range goType.Fields() {
		tag := strings.Split(field.Tag.Get("protobuf"), ",")
		if len(tag) < 2 {
			if field.Name != "TypeMeta" {
				log.Fatalf("%s.%s has no protobuf number", name, field.Name)
			}
			continue
		}
		fieldType := strings.Replace(typeOf(field.Type), packageOf(goType)+".", ".", 1)
		words = append(words, tag[1]+":"+jsonName(field)+":"+fieldType)
	}
	messages[name] = strings.Join(words, " ")
	return name
}

// Returns a type's group and version, such as core/v1.
func packageOf(goType reflect.Type) string {
	folder, version := path.Split(goType.PkgPath())
	return path.Base(folder) + "/" + version
}

// Returns a field's name in JSON, with ? if an empty value is omitted. An inline field has no name.
func jsonName(field reflect.StructField) string {
	options := strings.Split(field.Tag.Get("json"), ",")
	name := options[0]
	if name == "" && field.Anonymous {
		return ""
	}
	if name == "" {
		name = field.Name
	}
	// omitempty has no effect on a struct.
	omitsEmpty := slices.Contains(options[1:], "omitempty") && field.Type.Kind() != reflect.Struct
	if omitsEmpty || slices.Contains(options[1:], "omitzero") {
		return name + "?"
	}
	return name
}

func typeOf(goType reflect.Type) string {
	switch kind := goType.Kind(); kind {
	case reflect.String, reflect.Bool, reflect.Int32, reflect.Int64, reflect.Float64:
		return kind.String()
	case reflect.Pointer:
		return "*" + typeOf(goType.Elem())
	case reflect.Map:
		return "{}" + typeOf(goType.Elem())
	case reflect.Slice:
		if goType.Elem().Kind() == reflect.Uint8 {
			return "bytes"
		}
		// A named list of strings with its own Marshal is wrapped in a message.
		if _, isWrapped := reflect.PointerTo(goType).MethodByName("Marshal"); isWrapped {
			return "strings"
		}
		return "[]" + typeOf(goType.Elem())
	case reflect.Struct:
		if rule, isSpecial := special[goType.Name()]; isSpecial {
			return rule
		}
		return message(goType)
	}
	log.Fatalf("no rule for the type %s", goType)
	return ""
}
