//go:build linux && long

package deploy

import (
	"bytes"
	"encoding/json"
	"strings"

	"github.com/stretchr/testify/assert/yaml"
)

// noEffect is the type of a field that is known, but changes nothing that a scenario could observe.
type noEffect = json.RawMessage

type labels map[string]string

// selects reports whether the labels of a selector are among those of an object.
func (l labels) selects(object labels) bool {
	for key, value := range l {
		if object[key] != value {
			return false
		}
	}
	return len(l) > 0
}

type selector struct{ MatchLabels labels }

type metadata struct {
	Name, Namespace     string
	Labels, Annotations labels
}

// object has the top-level fields of all kinds.
type object struct {
	APIVersion, Kind string
	Metadata         metadata
	Spec             json.RawMessage

	Data      map[string][]byte // of a Secret
	Immutable bool

	Rules    []struct{ APIGroups, Resources, ResourceNames, Verbs []string }
	RoleRef  struct{ APIGroup, Kind, Name string }
	Subjects []struct{ Kind, Name, Namespace string }
}

func (o *object) key() string { return o.Kind + "/" + o.Metadata.Name }

// kinds has the API version of each kind that a release may have.
var kinds = map[string]string{
	"Secret": "v1", "Service": "v1", "ServiceAccount": "v1", "PersistentVolumeClaim": "v1", "StatefulSet": "apps/v1", "CronJob": "batch/v1",
	"PodDisruptionBudget": "policy/v1", "Role": rbac, "RoleBinding": rbac, "ClusterRole": rbac, "ClusterRoleBinding": rbac,
	"ServiceMonitor": "monitoring.coreos.com/v1", "PrometheusRule": "monitoring.coreos.com/v1",
}

const rbac = "rbac.authorization.k8s.io/v1"

type statefulSetSpec struct {
	Replicas, MinReadySeconds        int
	UpdateStrategy                   updateStrategy
	Ordinals                         struct{ Start int }
	ServiceName, PodManagementPolicy string
	Selector                         selector
	Template                         podTemplate
	VolumeClaimTemplates             []struct {
		Metadata metadata
		Spec     claimSpec
	}
}

type updateStrategy struct {
	Type          string
	RollingUpdate struct{ Partition int }
}

type claimSpec struct {
	AccessModes                 []string
	Resources, StorageClassName noEffect
}

type serviceSpec struct {
	Type, ClusterIP          string
	PublishNotReadyAddresses bool
	Selector                 labels
	Ports                    []struct {
		Name, TargetPort, Protocol string
		Port                       uint16
	}
}

type budgetSpec struct {
	MaxUnavailable int
	Selector       selector
}

type cronJobSpec struct {
	Schedule, ConcurrencyPolicy noEffect // a scenario starts each Job
	Suspend                     bool
	JobTemplate                 struct {
		Spec struct {
			BackoffLimit, ActiveDeadlineSeconds noEffect // the first attempt has to succeed
			Template                            podTemplate
		}
	}
}

type serviceMonitorSpec struct {
	Selector  selector
	Endpoints []struct{ Port, Path string }
}

type podTemplate struct {
	Metadata metadata
	Spec     podSpec
}

type podSpec struct {
	ServiceAccountName, RestartPolicy                string
	AutomountServiceAccountToken, EnableServiceLinks *bool
	TerminationGracePeriodSeconds                    int
	SecurityContext                                  struct {
		RunAsNonRoot                   bool
		RunAsUser, RunAsGroup, FSGroup uint32
		FSGroupChangePolicy            string
		SeccompProfile                 noEffect
	}
	Affinity struct {
		NodeAffinity struct {
			RequiredDuringSchedulingIgnoredDuringExecution struct {
				NodeSelectorTerms []struct{ MatchExpressions []expression }
			}
		}
		PodAntiAffinity struct{ RequiredDuringSchedulingIgnoredDuringExecution []topologyTerm }
	}
	TopologySpreadConstraints []struct {
		topologyTerm
		MaxSkew, WhenUnsatisfiable noEffect // the scheduler takes the emptiest zone that it can
	}
	InitContainers, Containers []containerSpec
	Volumes                    []volumeSpec
}

type expression struct {
	Key, Operator string
	Values        []string
}

type topologyTerm struct {
	TopologyKey   string
	LabelSelector selector
}

type volumeSpec struct {
	Name                  string
	EmptyDir              *struct{}
	Secret                *struct{ SecretName string }
	PersistentVolumeClaim *struct{ ClaimName string }
}

type containerSpec struct {
	Name, Image                                          string
	Command, Args                                        []string
	ImagePullPolicy, TerminationMessagePolicy, Resources noEffect
	SecurityContext                                      struct {
		AllowPrivilegeEscalation *bool
		ReadOnlyRootFilesystem   bool
		Capabilities             struct{ Drop []string }
	}
	Env []struct {
		Name, Value string
		ValueFrom   struct {
			FieldRef     *struct{ FieldPath string }
			SecretKeyRef *struct {
				Name, Key string
				Optional  bool
			}
		}
	}
	VolumeMounts []struct {
		Name, MountPath string
		ReadOnly        bool
	}
	Ports []struct {
		Name          string
		ContainerPort uint16
	}
	StartupProbe, LivenessProbe, ReadinessProbe *probeSpec
	Lifecycle                                   struct {
		PreStop struct{ Exec struct{ Command []string } }
	}
}

type probeSpec struct {
	HTTPGet                                         struct{ Path, Port string }
	PeriodSeconds, TimeoutSeconds, FailureThreshold int
	TerminationGracePeriodSeconds                   noEffect // a failed liveness probe fails the scenario
}

// decode refuses the fields that T lacks.
func decode[T any](text []byte) (value T) {
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.DisallowUnknownFields()
	err := decoder.Decode(&value)
	expect(err == nil, "the test does not understand this %T: %v", value, err)
	return value
}

func encode(value any) []byte {
	text, err := json.Marshal(value)
	must(err)
	return text
}

// parseManifest returns the objects in Helm's output.
func parseManifest(text string) (all []*object) {
	for document := range strings.SplitSeq("\n"+text, "\n---\n") {
		var tree any
		must(yaml.Unmarshal([]byte(document), &tree))
		if tree != nil {
			o := decode[*object](encode(tree))
			expect(kinds[o.Kind] == o.APIVersion, "the test does not know %s in %s", o.Kind, o.APIVersion)
			all = append(all, o)
		}
	}
	return all
}
