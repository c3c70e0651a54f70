# shellcheck shell=sh
ping() { return "$PING_STATUS"; }
curl() {
    case $* in
    *10.0.1.1*) false ;;
    */range) "$HAS_QUORUM" ;;
    */deleterange) echo "delete $(echo "$*" | cut -d '"' -f 4 | base64 -d)" >>changes ;;
    *PATCH*) echo "patch $(echo "$*" | grep -o '"41"\|/endpoints/[0-9]' | xargs)" >>changes ;;
    *https://10.0.0.1:6443/*) echo "$ENDPOINT_SLICE" ;;
    esac
}
