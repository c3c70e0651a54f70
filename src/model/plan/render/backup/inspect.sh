# shellcheck shell=sh
# These functions inspect the archive of /etc, whose path is their first argument.

# Prints the file $2 of the archive, or nothing if it is missing.
packed() { tar -xOf "$1" "$2" 2>/dev/null || true; }

# Prints the host name as kubelet turns it into a Node name, or `unknown` if that is not a valid name.
node_name() {
    label='[a-z0-9]([a-z0-9-]*[a-z0-9])?'
    hostname | LC_ALL=C tr '[:upper:]' '[:lower:]' | LC_ALL=C grep -Ex "$label(\\.$label)*" | grep -Ex -m 1 '.{1,63}' || echo unknown
}

# Prints the version of the control plane's images. kubeadm is upgraded before the cluster, so its version is not used.
# If no image has a version tag, kubelet's version is the closest.
cluster_version() {
    number='1\.[0-9]{2,}\.[0-9]+'
    {
        for component in kube-apiserver kube-controller-manager kube-scheduler; do
            packed "$1" "kubernetes/manifests/$component.yaml" |
                sed -En "s#^[ -]*image: *[\"']?([^ ]*/)?${component}[^/:@ ]*:v?($number).*#v\\2#p"
        done
        kubelet --version 2>/dev/null | sed -En "s#.* v($number).*#v\\1#p"
    } | sed -n 1p
}

# Prints the path of the key for Secrets below /etc, if Secrets are encrypted.
secrets_key() {
    if [ -n "$(packed "$1" kubernetes/pki/secrets.key)" ]; then
        echo kubernetes/pki/secrets.key
    else
        packed "$1" kubernetes/manifests/kube-apiserver.yaml |
            sed -En "s#^ *- [\"']?--encryption-provider-config=([^\"']*).*#\\1#p" | sed -E 's#/(\.?/)+#/#g; s#^/etc/##; s# +$##; q'
    fi
}

# Prints the files that a restore needs and the archive lacks: the remaining arguments, and the key for Secrets.
missing_keys() {
    archive=$1
    shift
    for key in "$@" "$(secrets_key "$archive")"; do
        [ -z "$key" ] || [ -n "$(packed "$archive" "$key")" ] || printf ' %s' "$key"
    done
}
