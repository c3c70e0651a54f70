{
    for (const part of document.querySelectorAll('details')) part.open = true;
    const wide = document.documentElement.clientWidth;
    [...document.querySelectorAll('body *')]
        .filter(part => !part.parentElement.closest('.scroll') && part.getBoundingClientRect().right > wide + 1)
        .map(part => part.outerHTML.slice(0, 100))
}
