# Recreates the nftables table NAME, which applies RULE to every packet of HOOK, except loopback and EXEMPT ones.
nft -f - <<'end'
    table inet ${NAME}
    delete table inet ${NAME}
    table inet ${NAME} {
        chain packets {
            type filter hook ${HOOK} priority -300;
            ${LINK} lo accept
            ${EXEMPT}
            ${RULE}
        }
    }
end
